"""Each reason for which a safe cluster and a caller do not trust each other, by a real handshake."""

import datetime

import pytest

from tests.fsm.driver import MachineDriver
from titan.api.cluster import RaiseVersion
from titan.api.commands import VERSION
from titan.api.security import AddJoinToken, Bar, RemoveUser, SetUser, TrustRoot
from titan.api.workers import RecordLaunch, SetPool
from titan.cli.local import quiet_ports
from titan.errors import AccessDenied, TitanError
from titan.fsm.kernel.outcomes import Rejected
from titan.master.process.config import MasterConfig
from titan.master.state.proposer import Settled
from titan.master.trust import tls as security
from titan.security import certificates as c
from titan.security.credentials import Credentials
from titan.security.enrolling import enroll, enroll_if_needed
from titan.security.keyring import AUTHORITY, new_secrets_key
from titan.security.own_files import OwnFiles
from titan.security.roots import trusting
from titan.security.tokens import ACCESS, JOIN, Token
from titan.wire.distrust import REASONS
from titan.wire.endpoint import dial, listen
from titan.wire.handler import Refusing
from titan.wire.messages import (
    ROLE_CLIENT,
    ROLE_JOINER,
    ROLE_MASTER,
    ROLE_WORKER,
    Hello,
    Welcome,
    WriteDone,
)

DAY = datetime.timedelta(days=1)
AS_CLIENT, AS_WORKER = Hello(role=ROLE_CLIENT), Hello(role=ROLE_WORKER, id="w-1")


class Here:
    """This master leads."""

    async def at_leader(self, message, here):
        return await here(message)


class Ring:
    """The keys of the only master."""

    def __init__(self, keyring):
        self.keyring = keyring

    async def get(self, key_id):
        return self.keyring.get(key_id)


class World:
    """A master of a safe cluster that listens on the loopback, and its state."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.monkeypatch = folder, monkeypatch
        self.machine = MachineDriver()
        self.gone = set()  # ids of masters
        self.machine.now_ms = int(security._now().timestamp() * 1000)
        self.machine.apply(RaiseVersion(version=VERSION))
        [(port, _)] = quiet_ports(1)
        self.address = f"127.0.0.1:{port}"

        async def propose(command, _who):
            return Settled(self.machine.state.index, self.machine.apply(command))

        async def write(command):
            outcome = self.machine.apply(command)
            code = outcome.code if isinstance(outcome, Rejected) else ""
            return WriteDone(index=self.machine.state.index, rejected=code)

        self.security = security.Security(
            MasterConfig(listen=self.address, http="", data_dir=folder / "m", tls=True),
            member_id="m-1",
            state=lambda: self.machine.state,
        )
        self.security.cluster = security.Cluster(
            routes=Here(),
            leads=lambda: True,
            masters=tuple,
            has_left=self.gone.__contains__,
            keys=Ring(self.security.keyring),
            catch_up=self.catch_up,
            write=write,
            propose=propose,
        )
        self.security._caught_up_s = float("inf")

    async def open(self):
        await self.security.prepare()
        self.key = self.security.keyring.newest(AUTHORITY)
        self.machine.apply(
            TrustRoot(digest=self.key.id, certificate=self.key.certificate, issues=True)
        )
        self.listener = await listen(
            self.address, self.on_hello, tls=self.security.credentials.server
        )

    async def catch_up(self):
        """It is the only one."""

    def on_hello(self, connection, hello):
        if hello.role == ROLE_JOINER and connection.is_encrypted:
            return Welcome(cluster_id="", id="m-1"), self.security.joiner()
        self.security.admit(connection, hello)
        return Welcome(cluster_id="", id="m-1"), Refusing()

    def credentials(self, holder, *, signer=None, roots=None, begins=None, days=1):
        """A certificate as somebody has it; `begins`: when it was made."""
        authority = security._authority_of(self.key)
        key, now = c.new_key(), begins or security._now()
        made = (signer or authority).issue(
            c.request_for(key), holder, hosts=["127.0.0.1"], now=now, valid=days * DAY
        )
        kept = Credentials(self.folder / holder.id)
        kept.keep(certificate=made, key=c.key_pem(key), roots=roots or self.key.certificate)
        return kept

    async def dial(self, tls, hello=AS_CLIENT, *, address=""):
        connection = await dial(address or self.address, hello, Refusing(), tls=tls)
        connection.close()
        await connection.wait_closed()

    def token(self, *, role="worker", uses=1, valid_ms=1000, is_known=True, authority=""):
        made = Token.draw(JOIN, role=role, authority=authority or self.key.id)
        if is_known:
            self.machine.do(
                AddJoinToken(
                    id=made.id, role=role, digest=made.digest, valid_ms=valid_ms, uses=uses
                )
            )
        return made

    async def join(self, token, *, role="worker", name="w-1"):
        place = Credentials(self.folder / f"joins {name}")
        await enroll(
            place, str(token), role=role, masters=[self.address], name=name, hosts=["127.0.0.1"]
        )
        return place.client


@pytest.fixture
async def world(tmp_path, monkeypatch):
    made = World(tmp_path, monkeypatch)
    await made.open()
    yield made
    made.listener.close()
    await made.listener.wait_closed()


ANN, WORKER = c.Holder("client", "ann"), c.Holder("worker", "w-1")


def recertify(world, *, begins):
    with world.monkeypatch.context() as patch:
        patch.setattr(security, "_now", lambda: begins)
        world.security._certify_itself(security._authority_of(world.key))


async def a_clock_that_is_behind(world):
    tomorrow = security._now() + DAY
    recertify(world, begins=tomorrow)
    world.monkeypatch.setattr(security, "_now", lambda: tomorrow)
    await world.join(world.token())


async def a_master_without_renewal(world):
    recertify(world, begins=security._now() - 30 * DAY)
    await world.dial(trusting(world.key.certificate))


async def another_name(world):
    address = world.address.replace("127.0.0.1", "localhost")
    await world.dial(world.credentials(ANN).client, address=address)


async def a_stranger(world):
    foreign = c.Authority.found("foreign", now=security._now())
    await world.dial(world.credentials(ANN, signer=foreign, roots=foreign.certificate).client)


async def a_certificate_that_ended(world):
    await world.dial(world.credentials(ANN, begins=security._now() - 3 * DAY).client)


async def a_certificate_of_a_stranger(world):
    foreign = c.Authority.found("foreign", now=security._now())
    await world.dial(world.credentials(ANN, signer=foreign).client)


async def an_open_master(world):
    def on_hello(_, hello):
        raise AccessDenied(f"there is no role {hello.role!r}")

    [(port, _)] = quiet_ports(1)
    there = await listen(f"127.0.0.1:{port}", on_hello)
    try:
        await world.dial(world.credentials(ANN).client, address=there.address)
    finally:
        there.close()


async def no_tls(world):
    await world.dial(None)


async def no_certificate(world):
    await world.dial(trusting(world.key.certificate))


async def a_person_as_a_worker(world):
    await world.dial(world.credentials(ANN).client, AS_WORKER)


async def a_copied_folder(world):
    await world.dial(world.credentials(c.Holder("worker", "w-2")).client, AS_WORKER)


async def a_master_that_was_removed(world):
    world.gone.add("m-2")
    hello = Hello(role=ROLE_MASTER, id="127.0.0.1:1", address="127.0.0.1:1")
    await world.dial(world.credentials(c.Holder("master", "m-2")).client, hello)


async def a_worker_that_was_shut_out(world):
    tls = await world.join(world.token())
    await world.dial(tls, AS_WORKER)
    world.machine.do(Bar(holder="worker/w-1"))
    await world.dial(tls, AS_WORKER)


async def a_person_who_was_removed(world, *, comes_back=False):
    world.machine.do(SetUser(name="eve", role="admin", password="hash"))
    tls = await world.join(world.token(role="admin"), role="admin", name="bob")
    await world.dial(tls)
    world.machine.do(RemoveUser(name="bob"))
    if comes_back:
        world.machine.do(SetUser(name="bob", role="viewer"))
    await world.dial(tls)


async def an_earlier_person_of_that_name(world):
    await a_person_who_was_removed(world, comes_back=True)


async def a_password_login_after_a_new_password(world):
    world.machine.do(SetUser(name="ann", password="old"))
    index = world.machine.state.index
    login = world.credentials(c.Holder("client", "ann", since=index, session=index))
    world.machine.do(SetUser(name="ann", password="new"))
    await world.dial(login.client, Hello(role=ROLE_CLIENT))


async def a_used_token(world):
    token = world.token()
    await world.join(token)
    await world.join(token)


async def an_ended_token(world):
    token = world.token()
    world.machine.wait(1000)
    await world.join(token)


async def a_token_where_the_company_signs(world):
    kept = world.credentials(c.Holder("master", "m-1"))
    one = str(kept.folder / "certificate-and-key.pem")
    own = OwnFiles(certificate=one, key=one, roots=str(kept.folder / "roots.pem"))
    world.security.credentials.use(own)
    await world.join(world.token())


CASES = {
    "own_authority": a_token_where_the_company_signs,
    "clock": a_clock_that_is_behind,
    "master_expired": a_master_without_renewal,
    "other_host": another_name,
    "foreign_master": a_stranger,
    "own_expired": a_certificate_that_ended,
    "own_foreign": a_certificate_of_a_stranger,
    "no_tls_there": an_open_master,
    "no_tls": no_tls,
    "no_certificate": no_certificate,
    "other_role": a_person_as_a_worker,
    "other_machine": a_copied_folder,
    "removed_master": a_master_that_was_removed,
    "barred": a_worker_that_was_shut_out,
    "removed": a_person_who_was_removed,
    "removed_before": an_earlier_person_of_that_name,
    "signed_out": a_password_login_after_a_new_password,
    "no_token": lambda world: world.join("hunter2"),
    "token_cut": lambda world: world.join(str(world.token())[:-9]),
    "token_for_programs": lambda world: world.join(Token.draw(ACCESS)),
    "token_for_other_role": lambda world: world.join(world.token(role="master")),
    "token_of_other_cluster": lambda world: world.join(world.token(authority="ab" * 32)),
    "token_unknown": lambda world: world.join(world.token(is_known=False)),
    "token_expired": an_ended_token,
    "token_used_up": a_used_token,
}


async def test_a_worker_whose_authority_is_gone_comes_back_by_a_new_token_and_ignores_an_old_one(
    world,
):
    old = c.Authority.found("before", now=security._now())
    both = old.certificate + world.key.certificate  # it has heard of the new one
    kept = world.credentials(WORKER, signer=old, roots=both)
    with pytest.raises(AccessDenied, match="a retired CA"):
        await world.dial(kept.client, AS_WORKER)

    async def start(token):
        places = {"masters": [world.address], "name": "w-1", "hosts": []}
        await enroll_if_needed(kept, token, role="worker", **places)
        await world.dial(kept.client, AS_WORKER)

    await start(str(world.token()))
    made = kept.certificate
    await start(str(world.token(authority=c.digest_of(old.certificate))))
    assert kept.certificate == made


async def test_a_restored_state_that_is_older_than_the_authority_learns_of_it(world):
    credentials = world.credentials(ANN)
    old = c.Authority.found("before", now=security._now()).certificate
    world.machine.do(TrustRoot(digest="before", certificate=old, issues=True))
    world.machine.do(SetUser(name="eve", role="admin"))
    await world.security._look_after()
    assert world.machine.state.trust.issuer == world.key.id
    with pytest.raises(AccessDenied, match="no longer a user"):  # and not "of another cluster"
        await world.dial(credentials.client)


async def test_the_token_of_a_launch_lets_in_its_worker_alone(world):
    world.security.keyring.add(new_secrets_key("2", made_ms=1))
    world.machine.do(SetPool(name="p", provider="local", workers_max=2))
    world.machine.do(RecordLaunch(pool="p", launches=("l-1", "l-2")))
    token = world.security.launch_token("l-1")
    assert token == world.security.launch_token("l-1") != world.security.launch_token("l-2")
    for _ in range(2):  # again, after an answer that was lost
        await world.dial(await world.join(token, name="w-1"), AS_WORKER)
    with pytest.raises(AccessDenied, match="no uses left"):
        await world.join(token, name="w-2")
    other = Token.parse(token)
    forged = Token(JOIN, "l.2", other.secret, role="worker", authority=other.authority)
    with pytest.raises(AccessDenied, match="token is unknown"):
        await world.join(forged, name="w-2")


@pytest.mark.parametrize("reason", REASONS)
async def test_each_reason_has_a_sentence_and_a_remedy(world, reason):
    with pytest.raises(TitanError) as refused:
        await CASES[reason](world)
    row, error = REASONS[reason], refused.value
    said = row.says.split("{")[0] or row.says.rsplit("}")[-1]
    assert said in str(error)
    assert row.remedy.split("{")[0] in error.hint
    assert "{" not in str(error) + error.hint
    assert type(error) is row.kind
