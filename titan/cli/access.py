"""`titan users` and `titan tokens`: who is let into a safe cluster, and what they may do."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click
import msgspec

from titan.cli import ask, offboarding, output
from titan.cli.options import Decorator, json_option, masters_option
from titan.errors import Conflict, UserError
from titan.sdk.transport.discovery import first_masters
from titan.spec import scalars
from titan.spec.data_folders import CREDENTIALS
from titan.spec.durations import seconds_in
from titan.spec.text_files import read_stream

if TYPE_CHECKING:
    from titan.api.security import TrustView
    from titan.sdk import AsyncClient

ROLES = ("viewer", "submitter", "operator", "admin")


_DAY_S = 86_400
_RECOVERY_S = 3600


def _days(_ctx: click.Context, _param: click.Parameter, text: str | None) -> float | None:
    """The seconds of a length of time, where a bare number is days."""
    if text is None:
        return None
    number = scalars.wanted_number(text)
    seconds = seconds_in(text) if number is None else float(number) * _DAY_S
    if seconds is None or seconds <= 0:
        raise click.BadParameter(
            f"{text!r} is no length of time: write 90d, 12h or a number of days"
        )
    return seconds


def _may_option(about: str) -> Decorator:
    return click.option("--may", multiple=True, metavar="RIGHT", help=about)


def _in_option(about: str) -> Decorator:
    return click.option("--in", "namespaces", multiple=True, metavar="NAMESPACE[=ROLE]", help=about)


async def _trust(client: AsyncClient) -> TrustView:
    return await client.trust()


@click.group(invoke_without_command=True)
@masters_option(with_namespace=False)
@json_option()
@click.pass_context
def users(ctx: click.Context, *, masters: ask.Masters, as_json: bool) -> None:
    """People, and what they may do."""
    if ctx.invoked_subcommand is not None:
        return
    found = ask.run(masters, _trust).users
    if as_json:
        output.print_json(found)
        return
    output.print_table(
        ("name", "role", "decides as", "signs in by", "since", "may", "in"),
        [
            (
                one.name,
                one.role,
                ", ".join(one.groups),
                " or ".join(
                    what
                    for what, has in (("password", one.has_password), ("provider", one.has_sso))
                    if has
                ),
                output.ago(one.added_ms),
                ", ".join(one.may) or "-",
                ", ".join(one.namespaces) or ("*" if one.role == "admin" else "default"),
            )
            for one in found
        ],
        empty="nobody has signed in yet",
    )


@users.command("set")
@click.argument("name")
@click.option("--role", type=click.Choice(ROLES), help="What they may do.")
@click.option("--decides-as", "groups", multiple=True, metavar="ROLE",
              help="A role that gates ask for, such as lead; may be repeated.")  # fmt: skip
@_may_option(
    "Narrow a submitter to it, as submit:etl-* or submit:team=data; may be repeated. '' lifts that."
)
@_in_option("Where they have rights, instead of before; may be repeated. * is all, '' is default.")
@click.option("--sso/--no-sso", default=None,
              help="Whether whom the provider of sign-ins calls so is this person.")  # fmt: skip
@click.option("--password", "wants_password", is_flag=True, help="Ask for a new password.")
@click.option("--password-file", type=click.File("rb"), metavar="FILE",
              help="Take the new password from a file; - for what is piped in.")  # fmt: skip
@masters_option(with_namespace=False)
def set_user(
    *,
    name: str,
    role: str | None,
    groups: tuple[str, ...],
    may: tuple[str, ...],
    namespaces: tuple[str, ...],
    sso: bool | None,
    wants_password: bool,
    password_file: BinaryIO | None,
    masters: ask.Masters,
) -> None:
    """Add a person, or change one. A new password ends all sessions of theirs."""
    password = None
    if password_file is not None:
        password = read_stream(password_file).rstrip("\r\n")
    elif wants_password:
        password = click.prompt("New password", hide_input=True, confirmation_prompt=True)

    async def work(client: AsyncClient) -> None:
        narrowed = [one for one in may if one] if may else None
        await client.set_user(
            name,
            role=role,
            password=password,
            groups=groups or None,
            may=narrowed,
            sso=sso,
            namespaces=namespaces or None,
        )

    ask.run(masters, work)
    output.say(f"{name} is set")


@users.command("sign-out")
@click.argument("name")
@masters_option(with_namespace=False)
def sign_out(*, name: str, masters: ask.Masters) -> None:
    """End a user's dashboard sessions and password logins. `revoke` also ends other certificates."""

    async def work(client: AsyncClient) -> None:
        await client.end_sessions(name)

    ask.run(masters, work)
    output.say(f"{name} is signed out")


@users.command()
@click.argument("name")
@click.option(
    "--role", type=click.Choice(ROLES), help="[default: unchanged; viewer for a new user]"
)
@_in_option(
    "Where the role applies; may be repeated.  [default: unchanged; default for a new user]"
)
@click.option("--for", "valid_s", callback=_days, default="7d", show_default=True, metavar="TIME",
              help="How long the invitation is valid.")  # fmt: skip
@masters_option(with_namespace=False)
def invite(
    *,
    name: str,
    role: str | None,
    namespaces: tuple[str, ...],
    valid_s: float,
    masters: ask.Masters,
) -> None:
    """Add or update a user, and print a token that logs in once as that user.

    \b
    titan users invite ann --role submitter --in research
    """

    async def work(client: AsyncClient) -> str:
        return await client.invite_user(
            name, role=role, namespaces=namespaces or None, valid_s=valid_s
        )

    _show_invitation(ask.run(masters, work), name=name, masters=first_masters(masters))


def _show_invitation(token: str, *, name: str, masters: tuple[str, ...]) -> None:
    output.say(token)
    login = f"titan login {','.join(masters)} --name {shlex.quote(name)}"
    output.say(f"{name} runs `{login}` and pastes this token", err=True)


@users.command()
@click.argument("name")
@click.option("--data", required=True, metavar="DIR", help="The data directory of a running master.",
              type=click.Path(exists=True, file_okay=False, path_type=Path))  # fmt: skip
@click.option("--revoke", "revokes", is_flag=True,
              help="First end the user's certificates and sessions, as for a lost laptop.")  # fmt: skip
def recover(*, name: str, data: Path, revokes: bool) -> None:
    """Make NAME an admin and print a login token, valid for one hour.

    Run it on a master, as the master's Unix user or root. It needs no login and is audited.
    """
    masters = (_use_master_certificate(data),)

    async def work(client: AsyncClient) -> str:
        if revokes:
            await client.revoke_logins(name)
        try:
            return await client._invite(name, valid_s=_RECOVERY_S, is_recovery=True)
        except Conflict as error:
            if error.reason != "not_yet":
                raise
            return await client.create_join_token("admin", valid_s=_RECOVERY_S)

    _show_invitation(ask.run(masters, work), name=name, masters=masters)


def _use_master_certificate(data: Path) -> str:
    """Authenticate this process as the master that owns `data`. Returns its address."""
    from titan.master.membership.identity import IDENTITY_FILE, Identity

    try:
        identity = msgspec.json.decode((data / IDENTITY_FILE).read_bytes(), type=Identity)
        next((data / CREDENTIALS).iterdir(), None)
    except (OSError, msgspec.DecodeError) as error:
        raise UserError(
            f"cannot use {data} as the data directory of a secure master: {error}",
            hint="start the master first, and run this as its Unix user or root",
        ) from None
    os.environ["TITAN_CREDENTIALS"] = str(data / CREDENTIALS)
    return identity.address


@users.command("revoke")
@click.argument("name")
@masters_option(with_namespace=False)
def revoke_logins(*, name: str, masters: ask.Masters) -> None:
    """End a user's certificates and sessions, as for a lost laptop. The user stays."""

    async def work(client: AsyncClient) -> None:
        if (await client.who_am_i()).name == name:
            raise UserError(
                "this would end your own login",
                hint=f"run on a master: titan users recover {name} --revoke --data DIR",
            )
        await client.revoke_logins(name)

    ask.run(masters, work)
    output.say(
        f"revoked the certificates and sessions of {name}; new login: titan users invite {name}"
    )
    output.say(f"their password and access tokens still work: titan users owned {name}")


users.add_command(offboarding.owned)
users.add_command(offboarding.hand_over)
users.add_command(offboarding.remove)


@click.group(invoke_without_command=True)
@masters_option(with_namespace=False)
@json_option()
@click.pass_context
def tokens(ctx: click.Context, *, masters: ask.Masters, as_json: bool) -> None:
    """Tokens by which machines join and programs sign in. Each is shown once, when it is made."""
    if ctx.invoked_subcommand is not None:
        return
    found = ask.run(masters, _trust)
    if as_json:
        output.print_json({"join": found.tokens, "access": found.access})
        return
    rows = [
        (
            one.id,
            f"{one.user} logs in"
            if one.user
            else f"a {one.role} joins" + (f", for {one.policy}" if one.policy else ""),
            "as often as wanted" if one.is_unlimited else f"{one.uses_left} more times",
            output.left(one.expires_ms),
            one.issuer or "-",
        )
        for one in found.tokens
    ]
    rows += [
        (
            one.id,
            f"{one.owner} as {one.role or 'themselves'}",
            "; ".join(
                filter(
                    None,
                    (one.about, ", ".join(one.may), *(f"in {name}" for name in one.namespaces)),
                )
            ),
            output.left(one.expires_ms),
            one.issuer or "-",
        )
        for one in found.access
    ]
    output.print_table(
        ("id", "for", "", "left", "issued by"), rows, empty="no token counts at the moment"
    )


@tokens.command("create")
@click.argument("what", metavar="master|worker|admin|USER")
@click.option("--uses", type=click.IntRange(min=0), default=1, show_default=True,
              help="How many machines may join with it; 0: any number.")  # fmt: skip
@click.option(
    "--for",
    "valid_s",
    callback=_days,
    metavar="TIME",
    help="How long it counts: 90d, 12h, or a number of days.  [default: 1d to join, else 90d]",
)
@click.option("--role", type=click.Choice(ROLES), help="Less than the user may do.")
@click.option("--about", default="", help="Which program it is for.")
@_may_option("Only that, as submit:etl-*, submit:team=data or keys:etl/*; may be repeated.")
@_in_option("Limit a program or worker to this namespace; may be repeated.")
@click.option("--require-isolation", is_flag=True,
              help="The worker accepts only sandboxed and container jobs.")  # fmt: skip
@masters_option(with_namespace=False)
def create(
    *,
    what: str,
    uses: int,
    valid_s: float | None,
    role: str | None,
    about: str,
    require_isolation: bool,
    may: tuple[str, ...],
    namespaces: tuple[str, ...],
    masters: ask.Masters,
) -> None:
    """Make a token, and print it: for a machine that joins, or for a program of a user.

    With --may or --in the program may have a name of its own: a user is made for it.
    """

    async def work(client: AsyncClient) -> str:
        if require_isolation and what != "worker":
            raise click.UsageError("--require-isolation is for worker tokens")
        if what in ("master", "worker", "admin"):
            if may or (namespaces and what != "worker"):
                flag = "--may" if may else "--in"
                raise click.UsageError(f"{flag} is for programs, not for machines that join")
            return await client.create_join_token(
                what,
                uses=uses,
                valid_s=valid_s or _DAY_S,
                namespaces=namespaces,
                require_isolation=require_isolation,
            )
        if (may or namespaces) and all(one.name != what for one in (await client.trust()).users):
            await client.set_user(what, role="submitter", namespaces=namespaces or None)
            output.say(f"{what} is a new user", err=True)
        return await client.create_access_token(
            what,
            role=role or "",
            valid_s=valid_s or 90 * _DAY_S,
            about=about,
            may=may,
            namespaces=namespaces,
        )

    output.say(ask.run(masters, work))


@tokens.command("revoke")
@click.argument("token_id", metavar="ID")
@masters_option(with_namespace=False)
def revoke(*, token_id: str, masters: ask.Masters) -> None:
    """Take a token back. Machines that joined with it stay; `titan workers` shuts them out."""

    async def work(client: AsyncClient) -> None:
        await client.revoke_token(token_id)

    ask.run(masters, work)
    output.say(f"{token_id} opens nothing any more")
