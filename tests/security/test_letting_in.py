"""Who is let into a safe cluster, for how long, and what nobody can claim to be."""

import asyncio
import datetime
import math
import ssl
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.counted import counted
from tests.security.test_distrust import Ring
from titan.api.gates import DecideGate
from titan.api.mutations import MutateRun
from titan.api.pipeline_changes import ApplyPipelineChanges, StagePipelineChanges
from titan.api.triggers import SetTriggers, TakeEvent
from titan.errors import AccessDenied, UserError
from titan.exec.app import Worker
from titan.exec.config import WorkerConfig
from titan.files.data_folders import CREDENTIALS
from titan.fsm.state.model import State
from titan.fsm.state.security import AccessToken, JoinToken, Root, User
from titan.master.access import gateway
from titan.master.access.identities import Identities, SignIn
from titan.master.process.config import MasterConfig
from titan.master.requests import writes
from titan.master.trust import tls
from titan.master.wiring import Master
from titan.sdk.transport import retry
from titan.security import certificates as c
from titan.security.credentials import Credentials
from titan.security.enrolling import Renewal
from titan.security.keyring import new_secrets_key
from titan.security.permissions import ROLES, Principal
from titan.security.tokens import ACCESS, JOIN, Token
from titan.spec.model import TriggerSpec
from titan.wire.messages import (
    ROLE_CLIENT,
    ROLE_WORKER,
    Enroll,
    Enrolled,
    Hello,
    RemoveMaster,
    Renew,
    Write,
)

LATER = datetime.timedelta(days=20)


class Caller:
    """A connection whose certificate was checked."""

    is_encrypted = True
    is_closed = False

    def __init__(self, holder, hello):
        self.peer_names = (("URI", holder.uri),)
        self.hello = hello

    def close(self, error=None):
        self.is_closed = True


@pytest.fixture
async def master(tmp_path, monkeypatch):
    state, missed = State(), []

    async def catch_up():
        while missed:
            missed.pop(0)()

    made = tls.Security(
        MasterConfig(listen="127.0.0.1:9090", http="", data_dir=tmp_path, tls=True),
        member_id="m-1",
        state=lambda: state,
    )
    made.cluster = tls.Cluster(
        routes=None,
        leads=lambda: True,
        masters=tuple,
        has_left=lambda _: False,
        keys=Ring(made.keyring),
        catch_up=catch_up,
        write=AsyncMock(),
        propose=None,
    )
    made._caught_up_s = math.inf
    await made.prepare()
    issuer = next(key for key in made.keyring.keys if key.kind == "authority")
    state.trust.issuer = issuer.id
    state.trust.roots[issuer.id] = Root(certificate=issuer.certificate, added_ms=0)
    monkeypatch.setattr(Caller, "peer_issuer", c.name_of(issuer.certificate), raising=False)
    return SimpleNamespace(security=made, trust=state.trust, state=state, missed=missed)


async def test_a_master_that_was_off_for_weeks_certifies_itself(master, monkeypatch):
    credentials, now = master.security.credentials, tls._now()
    monkeypatch.setattr(tls, "_now", lambda: now + LATER)
    assert credentials.is_due(now=now + LATER)
    await master.security.prepare()
    assert not credentials.is_due(now=now + LATER)
    assert c.is_of(credentials.certificate, master.security.roots())


def test_whoever_is_shut_out_loses_open_connections(master):
    master.trust.users |= {"ann": User(role="admin"), "bob": User(role="submitter")}
    people = {
        name: Caller(c.Holder("client", name), Hello(role=ROLE_CLIENT)) for name in ("ann", "bob")
    }
    worker = Caller(c.Holder("worker", "w-1"), Hello(role=ROLE_WORKER, id="w-1"))
    callers = [*people.values(), worker]
    for each in callers:
        master.security.admit(each, each.hello)
    master.security.review(callers)
    assert [each.is_closed for each in callers] == [False, False, False]
    master.trust.barred["worker/w-1"] = 1
    master.trust.users["bob"] = User(role="viewer")
    master.security.review(callers)
    assert [each.is_closed for each in callers] == [False, True, True]


def admitted_workers(master, count):
    names = (f"w-{number}" for number in range(count))
    fleet = [Caller(c.Holder("worker", name), Hello(role=ROLE_WORKER, id=name)) for name in names]
    for worker in fleet:
        master.security.admit(worker, worker.hello)
    return fleet


def test_revoking_a_worker_costs_only_lookups_for_the_others(master):
    fleet = admitted_workers(master, 500)
    master.trust.barred["worker/w-499"] = 1
    _, work = counted(lambda: master.security.review(fleet))
    assert [worker.hello.id for worker in fleet if worker.is_closed] == ["w-499"]
    assert work < 10 * len(fleet)


def test_a_worker_loses_its_connection_when_its_authority_is_not_trusted(master):
    fleet = admitted_workers(master, 3)
    fleet[1].peer_issuer = "retired"
    master.security.review(fleet)
    assert [worker.is_closed for worker in fleet] == [False, True, False]


def test_a_job_greets_with_the_certificate_of_its_worker_and_a_worker_as_itself(master):
    holder = c.Holder("worker", "w-1")
    job, other = Hello(role=ROLE_CLIENT, id="c-7"), Hello(role=ROLE_WORKER, id="w-2")
    assert master.security.admit(Caller(holder, job), job).name == "worker w-1"
    with pytest.raises(AccessDenied, match="presented the certificate of w-1"):
        master.security.admit(Caller(holder, other), other)


async def test_only_certificates_of_masters_name_addresses(master):
    renew = Renew(request=c.request_for(c.new_key()), hosts=("127.0.0.1",))
    for role, may in (("worker", False), ("master", True)):
        caller = Caller(c.Holder(role, "x"), None)
        answer = await master.security.renewed(caller, renew)
        made = c.x509.load_pem_x509_certificate(answer.certificate)
        names = made.extensions.get_extension_for_class(c.x509.SubjectAlternativeName).value
        assert bool(names.get_values_for_type(c.x509.IPAddress)) is may


async def test_a_master_that_missed_a_rotation_renews_by_the_new_authority(master):
    new = tls.new_authority_key("127.0.0.1:9090", now=tls._now())

    def rotate():
        master.security.keyring.add(new)
        master.trust.roots[new.id] = Root(certificate=new.certificate, added_ms=1)
        master.trust.issuer = new.id

    master.missed.append(rotate)
    renew = Renew(request=c.request_for(c.new_key()))
    answer = await master.security.renewed(Caller(c.Holder("worker", "w-1"), None), renew)
    assert c.is_of(answer.certificate, new.certificate)


async def is_done_twice(run, owner, step, *, news):
    """News comes while the first step is under way, and another step follows at once."""
    steps = asyncio.Queue()
    coming = [news]

    async def take_step():
        if coming:
            coming.pop()()
            await asyncio.sleep(0.01)
        steps.put_nowait(None)
        return True

    setattr(owner, step, take_step)
    running = asyncio.create_task(run())
    try:
        async with asyncio.timeout(10):
            await steps.get()
            await steps.get()
    except TimeoutError:
        return False
    finally:
        running.cancel()
    return True


async def test_a_master_follows_a_change_that_came_while_it_followed_the_last(master):
    one = master.security
    assert await is_done_twice(one.run, one, "_look_after", news=lambda: one.review(()))


async def test_so_does_a_worker(master):
    one = Renewal(master.security.credentials, masters=tuple, hosts=())
    one.follow(["a"], within_s=0)
    assert await is_done_twice(one.run, one, "_renewed", news=lambda: one.follow(["b"], within_s=0))


def test_two_commands_of_one_person_renew_at_the_same_time(master, monkeypatch):
    mine = master.security.credentials
    other = Credentials(mine.folder)
    first, second = (tls.new_authority_key(name, now=tls._now()).certificate for name in "ab")

    def meanwhile(_):
        monkeypatch.setattr("os.fsync", lambda _: None)
        other.trust(first)

    monkeypatch.setattr("os.fsync", meanwhile)
    mine.trust(second)
    assert Credentials(mine.folder).roots == second
    assert not list(mine.folder.glob("*.part"))


def test_a_command_starts_while_another_one_renews(master, monkeypatch, tmp_path):
    """OpenSSL reads the certificate, then opens the file again for the key."""
    one, load = master.security, ssl.SSLContext.load_cert_chain
    before = tmp_path / "before.pem"
    before.write_bytes(one.credentials.certificate)

    def torn(context, path, _key):
        monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", load)
        one._certify_itself(one._own_authority())
        load(context, before, path)

    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", torn)
    assert Credentials(one.credentials.folder).roots == one.roots()


async def test_who_was_removed_renews_nothing(master):
    with pytest.raises(AccessDenied, match="no longer a user"):
        await master.security.renewed(Caller(c.Holder("client", "eve"), None), Renew(request=b""))


async def test_a_wrong_token_writes_nothing_to_the_log(master):
    token = Token.draw(JOIN, role="worker", authority="ab" * 32)
    master.trust.tokens[token.id] = JoinToken(role="worker", digest=b"x", expires_ms=9, uses=1)
    with pytest.raises(AccessDenied, match="token is unknown"):  # `propose` would be a TypeError
        await master.security.enrolled(Enroll(token=str(token), id="w-1", request=b""))


def test_a_cluster_without_admin_invites_one_again(master):
    assert master.security._lacks_admin()
    far_ms = 1 << 50
    master.trust.tokens["t"] = JoinToken(role="admin", digest=b"", expires_ms=far_ms, uses=1)
    assert not master.security._lacks_admin()
    master.trust.tokens["t"].used = 1
    assert master.security._lacks_admin()
    master.trust.users["ann"] = User(role="admin")
    assert not master.security._lacks_admin()


def test_nobody_changes_a_run_in_the_name_of_another():
    ann = Principal("ann", ROLES["submitter"], "certificate")
    write = Write(client="c", request=1, floor=1, command=b"")
    message, command = writes._signed(write, MutateRun(run="r", edits=(), by="bob"), ann)
    assert (message.who, command.by) == ("ann (certificate)", "ann")
    assert b"bob" not in message.command
    as_job = Write(client="c", request=1, floor=1, command=b"", attempt=7)
    decision = DecideGate(run="r", gate="g", by="bob", decision="approve")
    with pytest.raises(AccessDenied, match="on behalf of a job"):
        writes._signed(as_job, decision, ann)


def test_events_come_by_masters_and_only_operators_let_those_look_for_files():
    ann = Principal("ann", ROLES["submitter"], "certificate")
    write = Write(client="c", request=1, floor=1, command=b"")
    event = TakeEvent(name="p.t", revision=1, id="1", outcome="started")
    with pytest.raises(AccessDenied, match="requests of masters"):
        writes._signed(write, event, ann)
    for on, what in (("key", "x"), ("files", "/etc/*")):
        triggers = {"t": TriggerSpec(on=on, what=what)}
        order = SetTriggers(pipeline="p", triggers=triggers, owner="bob")
        if on == "key":
            assert writes._signed(write, order, ann)[1].owner == "ann"
            continue
        staged = StagePipelineChanges(batch="b", part=0, steps=(order,))
        for command in (order, staged, ApplyPipelineChanges(steps=(order,))):
            with pytest.raises(AccessDenied, match="set file triggers"):
                writes.Writes._admit_write(None, write, command, ann)


def test_a_token_of_a_removed_person_opens_nothing(master):
    token = Token.draw(ACCESS)
    master.trust.access[token.id] = AccessToken(
        digest=token.digest, owner="eve", role="", expires_ms=1 << 50
    )
    identities = Identities(lambda: master.state, seals=master.security.seals)
    request = SimpleNamespace(headers={"Authorization": f"Bearer {token}"}, cookies={}, query={})
    assert not identities.counts(request)
    master.trust.users["eve"] = User(role="viewer")
    assert identities.counts(request)


def test_what_is_secret_is_in_no_repr():
    key = new_secrets_key("1")
    seen = repr(
        [
            key,
            SignIn(name="ann", password="hunter2"),
            Enroll(token="hunter2", id="w", request=b""),
            Enrolled(certificate=b"", roots=b"", keys=b"hunter2"),
        ]
    )
    assert "hunter2" not in seen
    assert repr(key.value) not in seen


async def test_a_worker_that_was_off_for_too_long_says_what_it_needs(master, tmp_path):
    roots, key = master.security.roots(), c.new_key()
    authority, long_ago = master.security._own_authority(), tls._now() - 2 * LATER
    ended = authority.issue(
        c.request_for(key), c.Holder("worker", "w"), hosts=(), now=long_ago, valid=LATER
    )
    Credentials(tmp_path / "w" / CREDENTIALS).keep(
        certificate=ended, key=c.key_pem(key), roots=roots
    )
    worker = Worker(WorkerConfig(data_dir=tmp_path / "w", masters=("127.0.0.1:1",)))
    with pytest.raises(UserError, match="expired while it was offline"):
        await worker.run()


async def test_the_audit_of_masters_names_who_was_proved(tmp_path):
    asked = []
    parts = Master(MasterConfig(data_dir=tmp_path))
    parts.forwarding._is_own_quorum = lambda: True
    parts.forwarding.at_leader = lambda message, _here, forwarded: asked.append(message)
    ann = Principal("ann", ROLES["admin"], "certificate")
    handler = gateway.ClientHandler(parts.connections.gateway, gateway.Caller(ann))
    handler.on_call(None, RemoveMaster(address="10.0.0.1:9090", who="bob"))
    assert asked[0].who == "ann (certificate)"


def test_a_home_that_cannot_be_looked_into_holds_no_credentials(monkeypatch):
    monkeypatch.delenv("TITAN_CREDENTIALS", raising=False)
    monkeypatch.setattr(retry, "_SIGNED_IN", Path("/" + "x" * 1000))  # an error also for root
    assert retry.credentials_for(["127.0.0.1:9090"]) is None


async def test_a_key_lies_with_its_certificate_and_is_not_shown_with_it(master):
    credentials = master.security.credentials
    assert b"PRIVATE KEY" in (credentials.folder / "certificate-and-key.pem").read_bytes()
    assert b"PRIVATE KEY" not in credentials.certificate
    assert not [one for one in credentials.folder.iterdir() if one.stat().st_mode & 0o077]


async def test_a_worker_takes_no_token_that_would_make_it_a_master(tmp_path):
    token = str(Token.draw(JOIN, role="master", authority="ab" * 32))
    worker = Worker(WorkerConfig(data_dir=tmp_path, masters=("127.0.0.1:1",), token=token))
    with pytest.raises(UserError, match="for a master, not for a worker"):
        await worker.run()
