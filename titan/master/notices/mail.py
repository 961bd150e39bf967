"""Messages by mail: one SMTP conversation in a thread of its own, which the leader never waits for.

Each repeat has the same `Message-ID`. On the way to another machine everything travels by TLS: from the
first byte on port 465, by STARTTLS on others.
"""

from __future__ import annotations

import asyncio
import base64
import smtplib
import socket
import ssl
from contextlib import suppress
from datetime import UTC, datetime
from email.message import EmailMessage
from email.utils import format_datetime, getaddresses
from typing import Final

from titan.limits import NOTICE_TRY_TIMEOUT_S, NOTICES_MAX
from titan.master.notices.message import Fill, Message
from titan.master.process.outbound import DeliveryError, in_thread, why_of
from titan.spec.channels import Mail, read_mail

_TEMPORARY: Final = range(400, 500)  # replies after which it may go well later (RFC 5321, 4.2.1)
_Refusals = dict[str, tuple[int, bytes]]  # recipient → the server's reply


class Mailer:
    """Sends to mailto addresses."""

    def __init__(self) -> None:
        self._delivered: dict[str, set[str]] = {}  # recipients, by partly delivered message

    async def send(self, address: str, message: Message, *, fill: Fill) -> str:
        """Try once, for the recipients who do not have it yet. Raises `DeliveryError`."""
        mail = _filled(read_mail(address), fill)
        delivered = self._delivered.get(message.id, set())
        pending = mail._replace(to=tuple(one for one in mail.to if one not in delivered))
        refused = await self._send(pending, letter_of(mail, message)) if pending.to else {}
        self._delivered.pop(message.id, None)
        if not refused:
            return f"{mail.host} accepted it for {len(mail.to)} of {len(mail.to)} recipients"
        if len(self._delivered) >= NOTICES_MAX:
            del self._delivered[next(iter(self._delivered))]
        self._delivered[message.id] = set(mail.to) - set(refused)
        who, (code, said) = min(refused.items(), key=lambda one: one[1][0])  # temporary ones first
        if len(refused) < len(mail.to):
            said += (
                f" for {who}; delivered to {len(mail.to) - len(refused)} of {len(mail.to)}".encode()
            )
        raise _refused(mail, code, said)

    async def _send(self, mail: Mail, letter: EmailMessage) -> _Refusals:
        server = await in_thread(lambda: _connection(mail), name="mail")
        try:
            async with asyncio.timeout(2 * NOTICE_TRY_TIMEOUT_S):
                return await in_thread(lambda: _deliver(server, mail, letter), name="mail")
        except TimeoutError:
            raise DeliveryError(f"{mail.host} timed out") from None
        except smtplib.SMTPRecipientsRefused as error:
            # Nothing was sent. After a 421 that includes recipients who are not listed.
            return dict.fromkeys(mail.to, min(error.recipients.values())) | error.recipients
        except smtplib.SMTPResponseException as error:
            raise _refused(mail, error.smtp_code, error.smtp_error) from None
        except smtplib.SMTPNotSupportedError as error:
            raise DeliveryError(f"{mail.host}: {error}", is_final=True) from None
        except smtplib.SMTPServerDisconnected:
            why = f"disconnected, or did not respond for {NOTICE_TRY_TIMEOUT_S:g} s"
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
    letter.set_content(
        message.body + "\n", cte=None if message.body.isascii() else "quoted-printable"
    )
    return letter


def _filled(mail: Mail, fill: Fill) -> Mail:
    return mail._replace(
        to=tuple(address for _, address in getaddresses([fill(one) for one in mail.to])),
        user=fill(mail.user),
        password=fill(mail.password),
        sender=fill(mail.sender),
    )


def _connection(mail: Mail) -> smtplib.SMTP:
    """Not connected yet. Blocks: it resolves this host's name and loads CA certificates."""
    if mail.is_tls_first:
        return smtplib.SMTP_SSL(timeout=NOTICE_TRY_TIMEOUT_S, context=ssl.create_default_context())
    return smtplib.SMTP(timeout=NOTICE_TRY_TIMEOUT_S)


def _deliver(server: smtplib.SMTP, mail: Mail, letter: EmailMessage) -> _Refusals:
    server._host = mail.host  # type: ignore[attr-defined]  # what the certificate is compared with
    server.connect(mail.host, mail.port)
    if mail.tls and not mail.is_tls_first:
        server.starttls(context=ssl.create_default_context())
    if mail.user:
        _login(server, mail)
    refused = server.send_message(letter, to_addrs=mail.to)
    with suppress(smtplib.SMTPException, OSError):
        server.quit()
    return refused


def _login(server: smtplib.SMTP, mail: Mail) -> None:
    """smtplib only encodes ASCII credentials, although SASL specifies UTF-8."""
    if (mail.user + mail.password).isascii():
        server.login(mail.user, mail.password)
        return
    server.ehlo_or_helo_if_needed()
    methods = server.esmtp_features.get("auth", "").upper().split()
    replies = {"PLAIN": [f"\0{mail.user}\0{mail.password}"], "LOGIN": [mail.user, mail.password]}
    method = next((one for one in replies if one in methods), None)
    if method is None:
        raise smtplib.SMTPNotSupportedError("non-ASCII credentials need AUTH PLAIN or LOGIN")
    code, said = server.docmd("AUTH", method)
    for reply in replies[method]:
        if code == 334:
            code, said = server.docmd(base64.b64encode(reply.encode()).decode())
    if code != 235:
        raise smtplib.SMTPAuthenticationError(code, said)


def _refused(mail: Mail, code: int, said: bytes | str) -> DeliveryError:
    text = said.decode(errors="replace") if isinstance(said, bytes) else said
    line = " ".join(text.split())
    return DeliveryError(f"{mail.host} returned {code} {line}", is_final=code not in _TEMPORARY)


def _hang_up(server: smtplib.SMTP) -> None:
    """Also when a thread still reads from it: that one ends now."""
    if server.sock is not None:
        with suppress(OSError):
            server.sock.shutdown(socket.SHUT_RDWR)
    server.close()
