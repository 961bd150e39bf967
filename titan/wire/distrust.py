"""Every reason for which a safe cluster and somebody who dials it do not trust each other: one table.

Each has a sentence that names the cause and a remedy for whoever reads it, which is the side that can do
something about it. `tests/security/test_distrust.py` brings each about by a real handshake.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from titan.errors import AccessDenied, TitanError, UserError


class Reason(NamedTuple):
    """`says` and `remedy` have places for the facts of the case."""

    says: str
    remedy: str
    kind: type[TitanError] = AccessDenied


_JOIN_AGAIN: Final = "join again with a token that an admin makes: titan tokens create {role}"
_LOG_IN: Final = (
    "people sign in: titan login; machines join with a token: titan tokens create; "
    "an admin who is locked out runs on a master: titan users recover"
)
_LOG_IN_AGAIN: Final = (
    "log in again with a password or an invitation (titan users invite NAME); "
    "if no admin can log in, run on a master: titan users recover NAME --data DIR"
)

REASONS: Final[dict[str, Reason]] = {
    # --- told by whoever dials --------------------------------------------------------------
    "clock": Reason(
        "the clock of this machine is {minutes} minutes {direction} that of {address}",
        "let NTP set the one that is wrong: timedatectl set-ntp true",
    ),
    "master_expired": Reason(
        "the certificate of the master at {address} has expired",
        "a master renews it by itself: its log says what keeps it from that",
    ),
    "other_host": Reason(
        "the certificate of the master at {address} is for another address",
        "dial the address that `titan cluster status` shows",
    ),
    "foreign_master": Reason(
        "the master at {address} belongs to another cluster: a stranger has signed its certificate",
        "check the address and that master's data directory; after a restore without the key ring, "
        "run on a master: titan users recover NAME --data DIR",
    ),
    "own_expired": Reason(
        "{address} refuses the certificate that is shown here: it has expired", _JOIN_AGAIN
    ),
    "own_foreign": Reason(
        "{address} refuses the certificate that is shown here: it is of another cluster, or of an "
        "authority that was replaced",
        _JOIN_AGAIN,
    ),
    "no_tls_there": Reason(
        "{address} does not speak TLS",
        "the cluster there is open, or this is not the port of its --listen",
    ),
    # --- told by a master -------------------------------------------------------------------
    "no_tls": Reason(
        "this cluster speaks TLS only, and knows everybody who asks",
        _LOG_IN,
    ),
    "no_certificate": Reason(
        "this cluster wants to know who asks, and the caller shows no certificate",
        _LOG_IN,
    ),
    "other_role": Reason(
        "a certificate of a {role} does not let greet as a {wanted}",
        "each machine and person joins with a token of their own: titan tokens create",
    ),
    "other_machine": Reason(
        "the {role} {id} shows the certificate of {holder}",
        "each machine joins by itself: do not copy its data folder",
    ),
    "removed_master": Reason(
        "the master {id} was removed from the cluster",
        "let it join anew, with an empty data folder and a token: titan tokens create master",
    ),
    "barred": Reason(
        "{holder} was shut out of the cluster",
        "an admin lets it in again: titan workers unbar {id}",
    ),
    "removed": Reason(
        "{id} is no user of this cluster any more",
        "ask an admin for an invitation: titan users invite {id}",
    ),
    "removed_before": Reason(
        "this certificate was revoked, or is of an earlier {id}, who was removed", _LOG_IN_AGAIN
    ),
    "signed_out": Reason(
        "{id} was signed out or has a new password", "titan login HOST:PORT --name {id} --password"
    ),
    "own_authority": Reason(
        "this cluster takes certificates of its owner's authority, and makes none itself",
        "ask for one there, and name its files: --tls-cert, --tls-key, --tls-ca",
    ),
    # --- tokens -----------------------------------------------------------------------------
    "no_token": Reason(
        "that is no token of Titan", "tokens begin with titan-join- or titan-access-", UserError
    ),
    "token_cut": Reason("the token is cut off or mistyped", "copy the whole line again", UserError),
    "token_for_programs": Reason(
        "that token is for programs, not for machines that join",
        "titan tokens create {role}",
        UserError,
    ),
    "token_for_other_role": Reason(
        "that token is for a {given}, not for a {role}", "titan tokens create {role}", UserError
    ),
    "token_of_other_cluster": Reason(
        "the master that answers belongs to another cluster than the token",
        "check the address, or make a token at this cluster: titan tokens create worker",
    ),
    "token_unknown": Reason(
        "the cluster knows no such token, or it was revoked", "make another: titan tokens create"
    ),
    "token_expired": Reason("the token has expired", "make another: titan tokens create"),
    "token_used_up": Reason(
        "the token has been used as often as it may",
        "make another, for more uses: titan tokens create --uses N",
    ),
}


def distrust(reason: str, **facts: object) -> TitanError:
    """The error of a row, with its facts."""
    row = REASONS[reason]
    hint = row.remedy.format(**facts)
    if row.remedy == _JOIN_AGAIN and facts["role"] == "admin":
        hint += f"; or {_LOG_IN_AGAIN}"
    error = row.kind(row.says.format(**facts), hint=hint)
    if isinstance(error, AccessDenied):
        error.reason = reason
    return error
