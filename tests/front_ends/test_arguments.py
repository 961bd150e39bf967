"""Every option of every command and every parameter of every route changes what the cluster is asked.

Each is used twice, with and without the argument, against a state machine that answers queries and
records the first command. `unchecked.txt` lists the arguments for which that shows no difference.
"""

import contextlib
import getpass
import inspect
import io
import itertools
import re
import socket
import time
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import click
import msgspec
import pytest
from msgspec import inspect as types

from tests.fsm.driver import MachineDriver, job
from titan.api import commands, queries
from titan.api.pipelines import SavePipeline
from titan.api.runs import SubmitRun
from titan.api.schedules import SetSchedule
from titan.cli import ask
from titan.cli.main import cli
from titan.fsm.views import read
from titan.master.http.api import Api
from titan.master.http.endpoint import Call
from titan.master.http.routes import ENDPOINTS
from titan.sdk.transport.retry import Transport
from titan.security.permissions import EVERYBODY
from titan.spec.model import ScheduleSpec
from titan.wire.messages import ClusterInfo, GetCluster, MasterInfo, Read, ReadDone, Write

UNCHECKED = {
    f"{line.partition(':')[0]}: {name}"
    for line in Path(__file__).with_name("unchecked.txt").read_text().splitlines()
    if not line.startswith("#")
    for name in line.partition(":")[2].split()
}
# These examine the machine, start programs or take over the terminal.
NOT_INVOKED = {"doctor", "mcp", "top", "run", "exec", "checkout", "sync", "login", "crontab"}
SENT = "a command or message was sent"
RUN = "r-" + "0" * 19 + "1"
TEXTS = ("x", RUN, "7m", "k=7", "7GB", "@daily", "Asia/Tokyo", "2020-01-02", "https://x.invalid", "7",
         "FAILED", "cpus=7", "X=7", "s3://bucket/x", "/x", "local", "viewer", "x:7", "X",
         "name: x\njobs: [{id: x, command: x}]")  # fmt: skip


class Enough(BaseException):
    """Ends the command or handler, which catches no such exception."""


class Recorder:
    """Stands in for the cluster. It holds one thing of each common kind, named `x`."""

    def __init__(self):
        machine = MachineDriver()
        machine.join("x")
        machine.join("7")
        machine.do(SubmitRun(run=RUN, name="x", jobs=(job("x"),)))
        machine.do(SavePipeline(name="x", jobs=(job("x"),)))
        machine.do(SetSchedule(name="x", pipeline="x", spec=ScheduleSpec(cron="@hourly")))
        self.state, self.asked = machine.state, []

    def note(self, message):
        fields = repr(msgspec.to_builtins(message))  # its own `repr` may hide secrets
        text = re.sub(rf"\b(?!{RUN})[a-z]-[0-9a-z]{{12,}}", "ID", fields)
        if text in self.asked:  # it polls
            raise Enough
        self.asked.append(text)

    def read(self, query):
        self.note(query)
        return read(self.state, query)

    async def stop_at(self, message, *_, **__):
        self.note(message)
        self.asked.append(SENT)
        raise Enough

    async def call(self, message, **_):
        if isinstance(message, Read):
            found = self.read(queries.decode_query(message.query))
            return ReadDone(index=1, value=msgspec.msgpack.encode(found))
        if isinstance(message, GetCluster):
            master = MasterInfo(
                address="x:7",
                role="leader",
                version=commands.VERSION,
                cluster_version=commands.VERSION,
                id="",
            )
            return ClusterInfo(cluster_id="x", leader="x:7", masters=(master,))
        if isinstance(message, Write):
            message = commands.decode_client_command(message.command)
        return await self.stop_at(message)

    @contextlib.contextmanager
    def recording(self):
        self.asked = []
        stdin = io.TextIOWrapper(io.BytesIO(b"a long enough secret"))
        # What happens after a refusal, or for want of a real master, is not the subject.
        with contextlib.suppress(Enough, Exception, SystemExit), mock.patch("sys.stdin", stdin):
            yield


@pytest.fixture
def recorder(monkeypatch, tmp_path):
    found = Recorder()

    async def retry(_, work, **__):
        return await work(found, 5.0)

    def refuse(*_, **__):
        raise Enough

    async def listens(_):
        return True

    monkeypatch.setattr(Transport, "retry", retry)
    monkeypatch.setattr(Transport, "scoped", lambda _, message, __: message)
    monkeypatch.setattr(Transport, "_dial", refuse)
    monkeypatch.setattr(socket.socket, "connect", refuse)
    monkeypatch.setattr(socket, "getaddrinfo", refuse)
    monkeypatch.setattr(ask, "anyone_listens", listens)
    monkeypatch.setattr(time, "time", lambda: 1.8e9)
    monkeypatch.setattr(time, "time_ns", lambda: 18 * 10**17)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(getpass, "getpass", refuse)
    Path("p.yaml").write_text("name: x\njobs:\n  - {id: x, command: 'true'}\n")
    return found


def reach(asked):
    return SENT in asked, len(asked)


def has_effect(asked, base, variants):
    """Whether a variant gets as far as `base` does and asks something else, and not by chance."""
    return any(
        (other := asked(variant)) != base and reach(other) >= reach(base) and other == asked(variant)
        for variant in variants
    )  # fmt: skip


# --- commands -------------------------------------------------------------------------------------


def commands_below(command, seen):
    if id(command.callback) in seen:
        return
    seen.add(id(command.callback))
    module = (
        inspect.unwrap(command.callback).__module__.rpartition(".")[2] if command.callback else ""
    )
    connects = any(one.name == "masters" and not one.expose_value for one in command.params)
    # A group that only borrows the options of a subcommand is checked there.
    borrows = (
        isinstance(command, click.Group) and not inspect.signature(command.callback).parameters
    )
    if connects and not borrows and module not in NOT_INVOKED:
        yield f"{module}.{command.callback.__name__}", command
    if isinstance(command, click.Group):
        ctx = click.Context(command)
        for name in {*command.list_commands(ctx), *command.commands}:
            yield from commands_below(command.get_command(ctx, name), seen)


def words_for(param):
    """Ways to give the parameter."""
    flag = param.opts[:1] if isinstance(param, click.Option) else []
    if getattr(param, "is_flag", False):
        return [[one] for one in (*flag, *param.secondary_opts)]
    if isinstance(param.type, click.DateTime):
        values = ("2020-01-02", "2020-01-03", "2020-01-01")
    elif isinstance(param.type, click.File):
        values = ("-",)
    elif isinstance(param.type, click.Choice):
        values = param.type.choices
    elif isinstance(param.type, click.types.IntParamType | click.types.FloatParamType):
        values = ("7", "1", "700")
    else:
        values = ("p.yaml", ".") if isinstance(param.type, click.Path) else TEXTS
    return [[*flag, *[str(one)] * max(param.nargs, 1)] for one in values]


def unused_by(command, recorder):
    params = [
        one for one in command.params if one.expose_value and not getattr(one, "hidden", False)
    ]

    def asked(given):
        with recorder.recording():
            words = [word for one in params for word in given.get(one.name, ())]
            command.main(words, prog_name="titan", standalone_mode=False)
        return recorder.asked

    least = {
        one.name: [RUN] if one.name == "run" else words_for(one)[0]
        for one in params
        if one.required or one.name == "yes" or isinstance(one, click.Argument)
    }
    variants = {one.name: words_for(one) for one in params if one.name != "yes"}
    return unused(asked, least, variants)


def unused(asked, least, variants):
    """The names that have no effect beside `least`, nor beside one more argument."""

    def bases():
        yield least
        so_far = reach(asked(least))
        yield from ({k: v for k, v in least.items() if k != name} for name in least)
        for name, values in variants.items():
            more = ({**least, name: value} for value in values)
            yield from itertools.islice((one for one in more if reach(asked(one)) > so_far), 1)

    left = list(variants)
    for base in bases():
        before = asked(base)
        left = [
            name
            for name in left
            if not has_effect(asked, before, ({**base, name: one} for one in variants[name]))
        ]
        if not left:
            break
    return left


def test_every_option_of_a_command_reaches_the_cluster(recorder):
    dropped = {
        f"{key}: {name}"
        for key, command in commands_below(cli, set())
        for name in unused_by(command, recorder)
    }
    assert sorted(dropped - UNCHECKED) == []


def test_a_groups_masters_hold_for_its_subcommand(recorder, monkeypatch):
    dialled = []
    monkeypatch.setattr(ask, "first_masters", lambda given: dialled.append(given) or given)
    monkeypatch.setenv("TITAN_MASTERS", "c:1")
    for typed in ("--masters a:1 list", "--masters a:1 list --masters b:1", "list"):
        cli.main(["volumes", *typed.split()], standalone_mode=False)
        recorder.asked.clear()
    assert dialled == [("a:1",), ("b:1",), ("c:1",)]


# --- routes ---------------------------------------------------------------------------------------


def values_of(kind):
    match kind:
        case types.Metadata():
            return (kind.extra_json_schema or {}).get("enum") or values_of(kind.type)
        case types.UnionType():
            return [value for one in kind.types for value in values_of(one)]
        case types.LiteralType():
            return list(kind.values)
        case types.BoolType():
            return [True, False]
        case types.IntType() | types.FloatType():
            return [7, 1, 70_000]
        case types.ListType() | types.VarTupleType():
            return [[one] for one in values_of(kind.item_type)]
        case types.DictType():
            return [{"k": one} for one in values_of(kind.value_type)]
        case types.StructType():
            tag = {kind.tag_field: kind.tag} if kind.tag else {}
            return [tag | {f.encode_name: values_of(f.type)[0] for f in kind.fields if f.required}]
    return [None] if isinstance(kind, types.NoneType) else list(TEXTS)


def unused_at(endpoint, recorder):
    api = Api.__new__(Api)
    api.__dict__.update(
        _replica=recorder, _by=EVERYBODY, _who="", namespace="default", read=recorder.read,
        read_cluster=recorder.read, page=lambda query: (recorder.read(query), None),
        write=recorder.stop_at, read_at_leader=recorder.stop_at, change_secrets=recorder.stop_at,
        admitted=lambda message: message, gateway=SimpleNamespace(ask=recorder.stop_at),
    )  # fmt: skip
    in_path = re.findall(r"\{(\w+)", endpoint.path)
    least = {f"path.{name}": RUN if name == "run" else "x" for name in in_path}
    variants = {name: [RUN[:-1] + "2", "7"] for name in least}
    for part, kind in (("query", endpoint.query), ("body", endpoint.body)):
        for field in getattr(types.type_info(kind), "fields", ()):
            if field.name != "consistent":  # the server acts on it
                variants[name := f"{part}.{field.encode_name}"] = values_of(field.type)
                least |= {name: variants[name][0]} if field.required else {}

    def asked(given):
        def part(prefix):
            return {k.partition(".")[2]: v for k, v in given.items() if k.startswith(prefix)}

        with recorder.recording():
            query = msgspec.convert(part("query"), endpoint.query)
            body = endpoint.body and msgspec.convert(part("body"), endpoint.body)
            call = Call(SimpleNamespace(headers={}), part("path"), query, body)
            with contextlib.closing(endpoint.serve(api, call)) as serving:
                serving.send(None)
        return recorder.asked

    return unused(asked, least, variants)


def test_every_parameter_of_a_route_reaches_the_cluster(recorder):
    dropped = {
        f"{one.method} {re.sub(r':[^}]*', '', one.path)}: {name}"
        for one in ENDPOINTS
        for name in unused_at(one, recorder)
    }
    assert sorted(dropped - UNCHECKED) == []
