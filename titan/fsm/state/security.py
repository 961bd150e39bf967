"""Records of trust: authorities, join tokens and who was shut out. No secret is among them."""

from __future__ import annotations

from typing import ClassVar, Final

import msgspec

from titan.api.backups import EncryptedKeyring
from titan.api.sign_in import Provider
from titan.spec.scopes import Scope
from titan.spec.versions import Since4, Since6, Since7, Since8, Since13
from titan.spec.worker_policy import WorkerPolicy

ANYBODY: Final = "*"  # the next one whom the provider of sign-ins calls so is this person


class Root(msgspec.Struct, frozen=True, kw_only=True):
    """An authority whose certificates count."""

    since: ClassVar[int] = 3
    certificate: bytes  # PEM
    added_ms: int
    until_ms: Since4[int] = 0  # 0: ten years after it was added
    voucher: Since4[bytes] = b""  # PEM: its key, signed by the authority before it


class Certificate(msgspec.Struct, frozen=True, array_like=True):
    """The newest certificate of a machine or person."""

    since: ClassVar[int] = 4
    authority: str
    until_ms: int


class JoinToken(msgspec.Struct, kw_only=True):
    """A token by which machines join."""

    since: ClassVar[int] = 3
    role: str
    digest: bytes
    expires_ms: int
    uses: int  # 0: as often as wanted
    used: int = 0
    issuer: Since7[str] = ""
    user: Since7[str] = ""  # an invitation logs in as this user only
    policy: Since7[WorkerPolicy | None] = None  # of the workers that join with it
    about: Since8[str] = ""
    last_request: Since8[bytes] = b""  # see `UseJoinToken.request`

    def is_over(self, *, now_ms: int) -> bool:
        """Whether nobody can use it any more."""
        return now_ms >= self.expires_ms or bool(self.uses and self.used >= self.uses)


class User(msgspec.Struct, frozen=True, kw_only=True):
    """A person. `password`: its hash, "" for one who signs in by certificate only."""

    since: ClassVar[int] = 3
    role: str
    password: str = ""
    groups: tuple[str, ...] = ()  # roles at gates
    added_ms: int = 0
    sessions_from: Since4[int] = 0  # the log's index: sessions from before it do not count
    may: Since4[tuple[Scope, ...]] = ()  # narrows what a submitter may
    subject: Since4[str] = ""  # who this is at the provider of sign-ins
    is_provided: Since4[bool] = False  # its claims give the role, each time anew
    added_at: Since4[int] = 0  # the log index in valid certificates; revoking them changes it
    # Where they have rights, and in which role: "" is `role`. Empty: the default one, for an admin all.
    namespaces: Since6[dict[str, str]] = {}
    joined_with: Since7[str] = ""  # the id of the join token of the last login
    generation: Since8[int] = 0  # tells this user from earlier and later ones of the same name


class AccessToken(msgspec.Struct, frozen=True, kw_only=True):
    """What a program or a browser shows. It may do what its owner may, or less."""

    since: ClassVar[int] = 3
    digest: bytes
    owner: str
    role: str  # "": the owner's
    expires_ms: int
    about: str = ""  # for people: which program
    may: Since4[tuple[Scope, ...]] = ()  # less than the owner may
    namespaces: Since6[dict[str, str]] = {}  # only these, each with this role at most
    issuer: Since7[str] = ""


class Trust(msgspec.Struct, kw_only=True):
    """Whom the cluster trusts. Without an `issuer` it is an open one, as all were before version 3."""

    since: ClassVar[int] = 3
    issuer: str = ""  # the digest of the authority that signs
    roots: dict[str, Root] = msgspec.field(default_factory=dict)
    tokens: dict[str, JoinToken] = msgspec.field(default_factory=dict)
    barred: dict[str, int] = msgspec.field(default_factory=dict)  # holder → since when
    users: dict[str, User] = msgspec.field(default_factory=dict)
    access: dict[str, AccessToken] = msgspec.field(default_factory=dict)
    ended: Since4[dict[str, int]] = msgspec.field(default_factory=dict)  # session → when it is over
    kept_until_ms: Since4[int] = 0  # so long an old authority counts at least
    hurries: Since4[bool] = False  # old ones go without waiting for whoever is away
    provider: Since4[Provider | None] = None
    recovery_key: Since7[str] = ""  # public, in hex
    keyring: Since7[EncryptedKeyring | None] = None
    generation: Since8[int] = 0  # of new users; each deletion raises it
    # See `security/former.py`.
    former: Since8[dict[str, tuple[Scope, ...]]] = msgspec.field(default_factory=dict)
    former_used: Since8[int] = 0  # how many of them the last search kept
    # The data directories of masters by ID, oldest first. A removed master leaves its keys behind.
    master_data: Since13[dict[str, bytes]] = msgspec.field(default_factory=dict)
