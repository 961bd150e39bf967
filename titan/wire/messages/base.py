"""The base of every message, and how a connection begins."""

from typing import ClassVar, Final, Literal, NamedTuple

import msgspec

PROTOCOL: Final = 1

ROLE_CLIENT: Final = "client"
ROLE_WORKER: Final = "worker"
ROLE_PEER: Final = "peer"  # Raft messages of another master
ROLE_MASTER: Final = "master"  # requests forwarded by another master
ROLE_JOINER: Final = "joiner"  # has a token and no certificate yet


class RequestRules(NamedTuple):
    """Who may send a request to a master, and where it is served.

    Enforced by `titan/master/access/gateway.py`.
    """

    right: Literal["view", "submit", "operate", "admin", "nobody"]  # of `security/permissions.py`
    action: str = ""  # completes a refusal: "alice may not …"
    at_leader: bool = False  # a follower forwards it
    in_any_namespace: bool = False  # a role in any namespace is enough: it reveals none
    for_workers: bool = False  # a worker's certificate, which has no role, is enough


class Message(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="."):
    """Base of everything that travels."""

    # Closed unless a request says otherwise. For `Write` and `Read`, their command or query decides.
    rules: ClassVar[RequestRules] = RequestRules("nobody")


class Scoped(Message, frozen=True, kw_only=True, omit_defaults=True):
    """Base of the requests that are served inside a namespace."""

    namespace: str = ""  # "": that of the job that asks, else the default one


class Hello(Message, frozen=True, kw_only=True, tag="hello"):
    """The first frame, from the side that dialled: who it is. Answered by `Welcome` or an error.

    A job may send it again as a note, with another token. If that is refused, the connection is closed.
    """

    role: str
    id: str = ""  # client, worker or member id
    protocol: int = PROTOCOL
    cluster_id: str = ""  # "" when it is not known yet; a wrong one is refused
    incarnation: int = 0
    address: str = ""  # where the dialler listens, when it does
    unreachable: str = ""  # a worker: the leader that it cannot reach, to be reached through others
    token: str = ""  # of a job, which has no certificate
    release: str = ""  # of the caller; `dial` sets it, and `floor.py` checks it
    job_key: str = ""  # of a job in a local cluster; `dial` sets it

    def __repr__(self) -> str:
        return f"<hello of {self.role} {self.id!r}>"  # the token is for nobody's log


class OwnTrouble(msgspec.Struct, frozen=True, kw_only=True):
    """What a process finds wrong with its machine. `own_troubles.py` has the kinds."""

    kind: str
    about: str  # the same from whoever sees it
    what: str


class MasterInfo(Message, frozen=True, kw_only=True, tag="master"):
    """A master as others see it. `role`: leader, follower, candidate or down."""

    id: str
    address: str  # host:port for masters, workers and clients
    http: str = ""  # host:port
    role: str = "down"
    term: int = 0
    applied_index: int = 0
    troubles: tuple[OwnTrouble, ...] = ()  # of its machine
    is_learner: bool = False  # receives the log and does not count yet
    why_learner: str = ""  # what keeps it from voting, if the leader knows
    unready: dict[str, str] = {}  # the same by learner, from the leader to another master
    version: int = 1  # of the commands that it can read; see titan.spec.versions.VERSION
    now_ms: int = 0  # its time of day
    impostor: str = ""  # another master lives at the address of this one: its id
    cluster_version: int = 0  # of the cluster, as far as this master has heard
    holds_version: bool = False  # it was told to keep the cluster there
    memory_bytes: int = 0  # that it may use
    untraced: str = ""  # why the traces that it should send do not arrive
    service_errors: tuple[str, ...] = ()  # of leader services that fail unexpectedly
    round_trips_ms: dict[str, int] = {}  # to other masters by address, as measured
    rtt_budget_ms: int = 0  # in effect
    dashboard: str = ""  # the URL that people open
    release: str = ""
    supports: int = 0  # its `version` without a hold
    has_hold_option: bool = False  # it was started with --hold-version
    data_path: bytes = b""  # its data directory; only between the masters of a secure cluster


class Welcome(Message, frozen=True, kw_only=True, tag="welcome"):
    """The answer to `Hello`. `leader` is an address, "" when there is none known."""

    cluster_id: str
    id: str  # of the master that answers
    leader: str = ""
    masters: tuple[MasterInfo, ...] = ()
    address: str = ""  # of the master that answers, as it calls itself
    authorities: tuple[str, ...] = ()  # to people in a safe cluster: digests; the first one signs
    namespace: str = ""  # the caller's only namespace, if that is not the default one
    cluster_version: int = 0  # at least that of the floor, to which a leader raises it first
    age: int = 0  # tells restored copies, which keep the cluster's id, apart; 0: never restored
    unreached: tuple[str, ...] = ()  # members to which this master has no connection
    is_insecure: bool = False  # it admits everybody who can reach it


class Ok(Message, frozen=True, kw_only=True, tag="ok"):
    """The reply when there is nothing to say."""
