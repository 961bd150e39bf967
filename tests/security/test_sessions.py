"""Sessions count at every master, for as long as the person and the cluster want, and for nobody else."""

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from tests.fsm.driver import MachineDriver
from titan.api.security import AddAccessToken, Bar, EndSessions, RemoveUser, SetUser, TrustRoot
from titan.errors import NotSignedIn
from titan.fsm.security import handlers
from titan.limits import SIGN_IN_TRIES_ADDRESS_MAX, SIGN_IN_TRIES_MAX, SIGN_IN_TRIES_NAME_MAX
from titan.master.access import identities
from titan.master.access import identities as tries
from titan.master.access.identities import DEVICE, SESSION_MS, Identities, SignIn, SignInRateLimit
from titan.security.keyring import Keyring, new_secrets_key
from titan.security.passwords import hashed
from titan.security.seals import Seals
from titan.security.tokens import ACCESS, Token

RIGHT = SignIn(name="ann", password="correct horse")


@pytest.fixture
def cluster(tmp_path: Path) -> SimpleNamespace:
    """One state, and two masters that share a key."""
    machine = MachineDriver()
    machine.apply(TrustRoot(digest="r", certificate=b"PEM", issues=True))
    machine.apply(SetUser(name="root", role="admin"))
    machine.apply(SetUser(name="ann", role="submitter", password=hashed(RIGHT.password)))
    key = new_secrets_key("1")

    def master(name: str) -> Identities:
        ring = Keyring(tmp_path / name)
        ring.add(key)
        return Identities(lambda: machine.state, seals=Seals(ring, purpose="session"))

    return SimpleNamespace(machine=machine, one=master("one"), other=master("other"))


def test_a_session_counts_at_another_master_with_the_role_as_it_is_now(
    cluster: SimpleNamespace,
) -> None:
    text = cluster.one.begin("ann", how="password")
    found = cluster.other.of_text(text)
    assert (found.name, found.how, "submit" in found.rights) == ("ann", "password", True)
    cluster.machine.apply(SetUser(name="ann", role="viewer"))
    assert "submit" not in cluster.other.of_text(text).rights


def ended(cluster: SimpleNamespace, text: str) -> EndSessions:
    session = cluster.one.session(text)
    return EndSessions(owner="ann", id=session.id, expires_ms=session.ends_ms)


@pytest.mark.parametrize(
    ("what", "others_end"),
    [
        (ended, False),
        (lambda *_: EndSessions(owner="ann"), True),
        (lambda *_: SetUser(name="ann", password="another hash"), True),
        (lambda *_: Bar(holder="client/ann"), True),
        (lambda *_: RemoveUser(name="ann"), True),
    ],
    ids=["signed out", "signed out everywhere", "a new password", "shut out", "removed"],
)
def test_what_ends_a_session_ends_it_at_every_master(
    cluster: SimpleNamespace, what: Callable[..., Any], others_end: bool
) -> None:
    one, other = (cluster.one.begin("ann", how="password") for _ in range(2))
    cluster.machine.apply(what(cluster, one))
    for master in (cluster.one, cluster.other):
        with pytest.raises(NotSignedIn):
            master.of_text(one)
        if others_end:
            with pytest.raises(NotSignedIn):
                master.of_text(other)
        else:
            assert master.of_text(other).name == "ann"


def test_a_new_person_of_an_old_name_has_none_of_the_old_sessions(cluster: SimpleNamespace) -> None:
    text = cluster.one.begin("ann", how="password")
    cluster.machine.apply(RemoveUser(name="ann"))
    cluster.machine.apply(SetUser(name="ann", role="admin"))
    with pytest.raises(NotSignedIn, match="has ended"):
        cluster.one.of_text(text)
    assert cluster.one.of_text(cluster.one.begin("ann", how="password")).name == "ann"


def test_a_session_by_token_has_its_role_and_ends_with_it(cluster: SimpleNamespace) -> None:
    token = Token.draw(ACCESS)
    cluster.machine.apply(
        AddAccessToken(
            id=token.id, digest=token.digest, owner="root", valid_ms=60_000, role="viewer"
        )
    )
    cluster.machine.state.trust.access[token.id] = replaced(cluster, token.id, 1 << 50)
    text = cluster.one.begin("root", how="token", token=token.id)
    assert cluster.other.of_text(text).rights == {"view"}
    cluster.machine.state.trust.access[token.id] = replaced(cluster, token.id, 1)
    with pytest.raises(NotSignedIn):
        cluster.other.of_text(text)


def replaced(cluster: SimpleNamespace, token_id: str, expires_ms: int) -> Any:
    return replace(cluster.machine.state.trust.access[token_id], expires_ms=expires_ms)


def test_a_pass_is_short_and_never_outlives_its_session(
    cluster: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_ms = identities._now_ms()
    monkeypatch.setattr(identities, "_now_ms", lambda: now_ms)
    text = cluster.one.begin("ann", how="password")
    given, until_ms = cluster.other.pass_of(cluster.one.session(text))
    monkeypatch.setattr(identities, "_now_ms", lambda: until_ms - 1)
    again, later_ms = cluster.one.pass_of(cluster.one.session(given))
    assert later_ms > until_ms
    monkeypatch.setattr(identities, "_now_ms", lambda: until_ms)
    with pytest.raises(NotSignedIn):
        cluster.one.of_text(given)
    assert cluster.one.of_text(again).name == "ann"
    monkeypatch.setattr(identities, "_now_ms", lambda: now_ms + SESSION_MS - 1)
    assert cluster.one.pass_of(cluster.one.session(text))[1] == now_ms + SESSION_MS
    monkeypatch.setattr(identities, "_now_ms", lambda: now_ms + SESSION_MS)
    with pytest.raises(NotSignedIn):
        cluster.one.of_text(text)


def test_nobody_makes_or_changes_a_session(cluster: SimpleNamespace, tmp_path: Path) -> None:
    text = cluster.one.begin("ann", how="password")
    session = cluster.one.session(text)
    stranger = Keyring(tmp_path / "stranger")
    stranger.add(new_secrets_key("1"))
    ours = Keyring(tmp_path / "one")
    assert "ann" not in text
    for forged in (
        text[:-4] + ("AAAA" if text[-4:] != "AAAA" else "BBBB"),
        text[:30],
        "titan-note.1.",
        "titan-note.9.AAAA",
        "titan-note.1.\u00e9",
        Seals(stranger, purpose="session").seal(session),
        Seals(ours, purpose="something else").seal(session),
    ):
        with pytest.raises(NotSignedIn):
            cluster.one.of_text(forged)


def test_when_no_more_can_be_remembered_a_person_is_signed_out_of_all(
    cluster: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handlers, "SESSIONS_ENDED_MAX", 1)
    first, second, third = (cluster.one.begin("ann", how="password") for _ in range(3))
    cluster.machine.apply(ended(cluster, first))
    assert cluster.one.of_text(second).name == "ann"
    cluster.machine.apply(ended(cluster, second))
    for text in (first, second, third):
        with pytest.raises(NotSignedIn):
            cluster.one.of_text(text)


async def wrong(master: Identities, *, name: str, address: str) -> str:
    with pytest.raises(NotSignedIn) as caught:
        await master.check(SignIn(name=name, password="battery staple"), address=address)
    return str(caught.value)


@pytest.fixture
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Passwords that are compared at once: what is tested is how often they are."""
    monkeypatch.setattr(identities.passwords, "is_right", lambda given, kept: given == kept)


@pytest.mark.usefixtures("quick")
async def test_whoever_guesses_waits_and_learns_no_names(cluster: SimpleNamespace) -> None:
    cluster.machine.apply(SetUser(name="ann", password=RIGHT.password))
    said = {}
    for name in ("ann", "nobody"):
        said[name] = [
            (await wrong(cluster.one, name=name, address="far")).partition(";")[0]
            for _ in range(SIGN_IN_TRIES_MAX + 2)
        ]
    assert said["ann"] == said["nobody"]
    assert said["ann"][-3:] == ["invalid username or password"] + ["too many attempts"] * 2
    with pytest.raises(NotSignedIn, match="too many attempts"):
        await cluster.one.check(RIGHT, address="far")
    assert await cluster.one.check(RIGHT, address="near") == "ann"


@pytest.mark.usefixtures("quick")
async def test_who_has_signed_in_from_a_proxy_is_let_in_although_others_there_fail(
    cluster: SimpleNamespace,
) -> None:
    cluster.machine.apply(SetUser(name="ann", password=RIGHT.password))
    assert await cluster.one.check(RIGHT, address="proxy") == "ann"
    for number in range(SIGN_IN_TRIES_ADDRESS_MAX):
        await wrong(cluster.one, name=f"{number}", address="proxy")
    for name in ("ann", "new"):
        assert "too many attempts" in await wrong(cluster.one, name=name, address="proxy")
    assert await cluster.one.check(RIGHT, address="proxy") == "ann"


@pytest.mark.usefixtures("quick")
async def test_nobody_who_guesses_locks_a_browser_out_that_ann_has_used(
    cluster: SimpleNamespace,
) -> None:
    cluster.machine.apply(SetUser(name="ann", password=RIGHT.password))
    browser = SimpleNamespace(cookies={DEVICE: cluster.one.new_device("ann")})
    for number in range(SIGN_IN_TRIES_NAME_MAX):
        await wrong(cluster.other, name="ann", address=f"{number}")
    for _ in range(SIGN_IN_TRIES_MAX):
        await wrong(cluster.other, name="ann", address="proxy")
    with pytest.raises(NotSignedIn, match="too many attempts"):
        await cluster.other.check(RIGHT, address="proxy")
    device = cluster.other.device(browser, owner="ann")
    assert await cluster.other.check(RIGHT, address="proxy", device=device) == "ann"
    assert cluster.other.device(browser, owner="root") == ""
    session = SimpleNamespace(cookies={DEVICE: cluster.one.begin("ann", how="password")})
    assert cluster.other.device(session, owner="ann") == ""


def test_a_name_that_is_tried_from_everywhere_is_closed_for_a_while(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    counted, now = SignInRateLimit(), 1000.0
    monkeypatch.setattr(tries.time, "monotonic", lambda: now)
    for number in range(SIGN_IN_TRIES_NAME_MAX):
        assert counted.begin(name="ann", address=f"{number}") is None
    assert "wait 300 s" in str(counted.begin(name="ann", address="new"))
    now += 301
    assert counted.begin(name="ann", address="new") is None
