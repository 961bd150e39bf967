"""`titan login`, `logout` and `whoami`: who one is for a safe cluster."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from titan.cli import ask, output
from titan.cli.options import client_options, json_option, own_files_options
from titan.config import as_typed, split_addresses
from titan.errors import UserError
from titan.files import text_files
from titan.ids import DEFAULT_NAMESPACE
from titan.sdk.transport.discovery import chosen_masters, first_masters, select, selected_masters

if TYPE_CHECKING:
    from titan.security.credentials import Credentials
    from titan.security.own_files import OwnFiles


@click.command()
@click.argument("masters", metavar="H:P[,…]")
@click.option(
    "--token",
    help="An invitation or an admin token. Prompted for if no method is given.",
)
@click.option(
    "--username", "name", default="", help="Your user name.  [default for admin tokens: USER@HOST]"
)
@click.option(
    "--sso", is_flag=True, help="Sign in through the cluster's SSO (OIDC) provider in a browser."
)
@click.option("--password", "wants_password", is_flag=True, help="Prompt for your password.")
@click.option("--password-file", type=click.File("rb"), metavar="FILE",
              help="Read your password from a file; - for stdin.")  # fmt: skip
@click.option("--ca-fingerprint", "authority", default="", metavar="DIGEST",
              help="The CA to expect, from `titan cluster ca --fingerprint` "
              "(otherwise you confirm it).")  # fmt: skip
@own_files_options()
@json_option()
def login(
    *,
    masters: str,
    token: str | None,
    name: str,
    sso: bool,
    wants_password: bool,
    password_file: BinaryIO | None,
    authority: str,
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_ca: Path | None,
) -> None:
    """Log in to a cluster that requires authentication.

    Saves credentials on this machine. Later commands and programs use this cluster, unless
    --masters or TITAN_MASTERS names another.

    \b
    Examples:
      titan login 10.0.0.1 --sso
      titan login 10.0.0.1 --username ann --password
      titan login 10.0.0.1 --token titan-join-user-…
    """
    from titan.security import own_files

    addresses = split_addresses(masters)
    if files := own_files.given(tls_cert, tls_key, tls_ca):
        _by_files(addresses, files)
        select(addresses)
        output.say(f"using certificate {files.certificate} for {', '.join(addresses)}")
        return
    if wants_password or password_file:
        if sso or token:
            raise click.UsageError("choose one of --token, --password and --sso")
        called = _by_password(addresses, name=name, file=password_file, authority=authority)
    elif sso:
        called = asyncio.run(
            _by_provider(addresses, *_trusted_root(addresses, authority=authority))
        )
    else:
        given = token or click.prompt("Token", hide_input=True)
        called = asyncio.run(_by_token(addresses, given, name=name))
    select(addresses)
    if not set(chosen := chosen_masters()) & set(addresses):
        output.say(f"warning: this shell's variables still choose {as_typed(chosen)}", err=True)
    if output.wants_json():
        output.print_json({"name": called, "masters": addresses})
        return
    output.say(f"signed in as {called}; your cluster is now {as_typed(addresses)}")


def _by_files(addresses: tuple[str, ...], files: OwnFiles) -> None:
    from titan.security import certificates
    from titan.security.credentials import Credentials
    from titan.security.login import folder_for, note_masters

    [authority, *_] = certificates.digests_of(Path(files.roots).read_bytes()) or [""]
    if not authority:
        raise UserError(
            f"{files.roots} contains no certificate", hint="--tls-ca expects a PEM file"
        )
    folder = folder_for(authority)
    Credentials(folder).use(files)
    note_masters(folder, addresses)


async def _by_token(addresses: tuple[str, ...], token: str, *, name: str) -> str:
    from titan.sdk.caller import owner
    from titan.security.certificates import holder_in
    from titan.security.credentials import Credentials
    from titan.security.enrolling import enroll
    from titan.security.login import folder_for, note_masters
    from titan.security.tokens import Token

    parsed = Token.parse(token)
    if not name and parsed.role != "user":
        user = owner() or f"uid-{os.getuid()}"
        name = f"{user}@{socket.gethostname()}"
    credentials = Credentials(folder_for(parsed.authority))
    await enroll(credentials, token, role="admin", masters=addresses, name=name, hosts=())
    note_masters(credentials.folder, addresses)
    return holder_in(credentials.certificate).id


def _trusted_root(addresses: tuple[str, ...], *, authority: str) -> tuple[bytes, Path]:
    """Return the cluster's CA, once it is verified, and the folder for its credentials."""
    from titan.security import certificates, device_login
    from titan.security.login import find, folder_for

    offered = asyncio.run(device_login.authorities_of(addresses))
    roots = {certificates.digest_of(root): root for root in offered}
    known = find(addresses)
    for digest, root in roots.items():
        if digest == authority.lower() or (not authority and known and known.trusts(digest)):
            return root, folder_for(digest)
    digest = next(iter(roots))
    if authority:
        raise UserError(
            f"the cluster's CA fingerprint is {digest}, not {authority}",
            hint="check the address: the server may not be the cluster you expect",
        )
    if known or not folder_for(digest).exists():
        output.say(
            f"This is your first connection to {','.join(addresses)}. Its CA fingerprint "
            f"is\n  {digest}",
            err=True,
        )
        click.confirm(
            "Does it match your admin's output of `titan cluster ca --fingerprint`?",
            abort=True,
            err=True,
        )
    return roots[digest], folder_for(digest)


def _by_password(
    addresses: tuple[str, ...], *, name: str, file: BinaryIO | None, authority: str
) -> str:
    from titan.security.credentials import Credentials
    from titan.security.device_login import by_password
    from titan.security.login import note_masters

    password = None if file is None else text_files.read_stream(file).rstrip("\r\n")
    root, folder = _trusted_root(addresses, authority=authority)
    name = name or click.prompt("Name", err=True)
    if password is None:
        password = click.prompt("Password", hide_input=True, err=True)
    asyncio.run(
        by_password(Credentials(folder), addresses, root=root, name=name, password=password)
    )
    note_masters(folder, addresses)
    return name


async def _by_provider(addresses: tuple[str, ...], root: bytes, folder: Path) -> str:
    from titan.security import device_login
    from titan.security.credentials import Credentials
    from titan.security.login import note_masters

    begun = await device_login.begin(addresses, root=root)
    output.say(
        f"Open {begun.page_with_code or begun.page}\nand confirm the code {begun.code}", err=True
    )
    called = await device_login.finish(lambda: Credentials(folder), begun, addresses, root=root)
    note_masters(folder, addresses)
    return called


@click.command()
@click.argument("masters", metavar="[H:P,…]", default="")
def logout(*, masters: str) -> None:
    """Delete your saved credentials for a cluster.

    Identify the cluster by the address of any master. The default is the one in use.

    \b
    Examples:
      titan logout 10.0.0.1:9090
    """
    addresses = first_masters(masters or None)
    known = asyncio.run(_kept_for(addresses))
    selected = selected_masters()
    of_selected = asyncio.run(_kept_for(selected))
    is_same = known and of_selected and known.folder == of_selected.folder
    if is_same or set(addresses) & set(selected):
        select(())
    elif known is None:
        raise UserError(f"you are not signed in to {', '.join(addresses)}")
    if known is not None:
        shutil.rmtree(known.folder)
    output.say("signed out")


async def _kept_for(addresses: tuple[str, ...]) -> Credentials | None:
    from titan.security.login import find, home, recognised

    mine = {"XDG_CONFIG_HOME": str(home().parents[1])}  # never what a job was given
    found = find(addresses, environment=mine)
    for address in addresses:
        found = found or await recognised(address, environment=mine)
    return found


@click.command()
@client_options(json=True)
def whoami() -> None:
    """Show your identity and permissions.

    Includes the authentication method.

    \b
    Examples:
      titan whoami --masters 10.0.0.1:9090
    """
    found = ask.run(lambda client: client.who_am_i())
    if output.wants_json():
        output.print_json(found)
    elif not found.is_safe:
        output.say(
            "this cluster is insecure: authentication is disabled, and anyone has full access"
        )
    else:
        groups = f", approver roles: {', '.join(found.groups)}" if found.groups else ""
        role = found.role or "no permissions"
        if not found.role or found.namespace != DEFAULT_NAMESPACE:
            role += f" in the namespace {found.namespace}"
        output.say(f"{found.name}, {role} (authenticated by {found.how}){groups}")
        for scopes in found.may:
            output.say(f"restricted to {', '.join(scopes)}")
