"""Messages by mail: one SMTP conversation in a thread of its own, which the leader never waits for.

Each repeat has the same `Message-ID`. On the way to another machine everything travels by TLS: from the
first byte on port 465, by STARTTLS on others.
"""

from __future__ import annotations

import asyncio
import smtplib
import socket
import ssl
from contextlib import suppress
from datetime import UTC, datetime
from email.message import EmailMessage
from email.utils import format_datetime
from typing import Final

from titan.limits import NOTICE_TRY_TIMEOUT_S
from titan.master.notices.carrier import Fill
from titan.master.notices.message import Message
from titan.master.outbound import DeliveryError, in_thread, why_of
from titan.spec.channels import Mail, read_mail

_TEMPORARY: Final = range(400, 500)  # replies after which it may go well later (RFC 5321, 4.2.1)


class Mailer:
    """Sends to mailto addresses."""

    async def send(self, address: str, message: Message, *, fill: Fill) -> str:
        """Try once; what the server said. Raises `DeliveryError`."""
        mail = _filled(read_mail(address), fill)
        letter = letter_of(mail, message)
        server = await in_thread(lambda: _connection(mail), name="mail")
        try:
            async with asyncio.timeout(2 * NOTICE_TRY_TIMEOUT_S):
                return await in_thread(lambda: _deliver(server, mail, letter), name="mail")
        except TimeoutError:
            raise DeliveryError(f"{mail.host} did not answer in time") from None
        except smtplib.SMTPRecipientsRefused as error:
            code, said = next(iter(error.recipients.values()))
            raise _refused(mail, code, said) from None
        except smtplib.SMTPResponseException as error:
            raise _refused(mail, error.smtp_code, error.smtp_error) from None
        except smtplib.SMTPNotSupportedError as error:
            raise DeliveryError(f"{mail.host}: {error}", is_final=True) from None
        except smtplib.SMTPServerDisconnected:
            why = f"hung up, or said nothing for {NOTICE_TRY_TIMEOUT_S:g} s"
            raise DeliveryError(f"{mail.host}:{mail.port} {why}") from None
        except (smtplib.SMTPException, OSError) as error:
            raise DeliveryError(
                f"{mail.host}:{mail.port} cannot be used: {why_of(error)}"
            ) from None
        finally:
            _hang_up(server)


def letter_of(mail: Mail, message: Message) -> EmailMessage:
    """The message as a letter."""
    letter = EmailMessage()
    letter["From"], letter["To"] = mail.sender, ", ".join(mail.to)
    letter["Subject"] = message.title
    letter["Date"] = format_datetime(datetime.fromtimestamp(message.at_ms / 1000, UTC))
    letter["Message-ID"] = f"<{message.id}@titan>"
    letter["Auto-Submitted"] = "auto-generated"  # so that nobody's holiday answers (RFC 3834)
    letter.set_content(message.body + "\n")
    return letter


def _filled(mail: Mail, fill: Fill) -> Mail:
    return mail._replace(
        to=tuple(map(fill, mail.to)),
        user=fill(mail.user),
        password=fill(mail.password),
        sender=fill(mail.sender),
    )


def _connection(mail: Mail) -> smtplib.SMTP:
    """Not connected yet. Blocks: it resolves this host's name and loads CA certificates."""
    if mail.is_tls_first:
        return smtplib.SMTP_SSL(timeout=NOTICE_TRY_TIMEOUT_S, context=ssl.create_default_context())
    return smtplib.SMTP(timeout=NOTICE_TRY_TIMEOUT_S)


def _deliver(server: smtplib.SMTP, mail: Mail, letter: EmailMessage) -> str:
    server._host = mail.host  # type: ignore[attr-defined]  # what the certificate is compared with
    server.connect(mail.host, mail.port)
    if mail.tls and not mail.is_tls_first:
        server.starttls(context=ssl.create_default_context())
    if mail.user:
        server.login(mail.user, mail.password)
    refused = server.send_message(letter)
    with suppress(smtplib.SMTPException, OSError):
        server.quit()
    took = len(mail.to) - len(refused)
    return f"{mail.host} took it for {took} of {len(mail.to)}"


def _refused(mail: Mail, code: int, said: bytes | str) -> DeliveryError:
    text = said.decode(errors="replace") if isinstance(said, bytes) else said
    line = " ".join(text.split())
    return DeliveryError(f"{mail.host} said {code} {line}", is_final=code not in _TEMPORARY)


def _hang_up(server: smtplib.SMTP) -> None:
    """Also when a thread still reads from it: that one ends now."""
    if server.sock is not None:
        with suppress(OSError):
            server.sock.shutdown(socket.SHUT_RDWR)
    server.close()
