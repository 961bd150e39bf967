"""Every argument of every command and route changes what the cluster is sent.

Each is used with and without the argument, or with two values of it, against a `Recorder`. Both must get
through: an argument that is only validated, or only looked up before the command is sent, fails.
Values are guessed from the type. If a new argument needs more, add a valid use to `examples.py`; if it
never reaches the cluster, add it to `unchecked.txt` with the reason.
"""

import asyncio
import functools
import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import click
import msgspec
import pytest
from msgspec import inspect as types

from tests.front_ends.examples import COMMANDS, ROUTES, RUNS
from titan.cli import ask
from titan.cli.main import cli
from titan.master.http import operations
from titan.master.http.endpoint import Call
from titan.master.http.routes import ENDPOINTS

TEXTS = ("x", "y", *RUNS, "7m", "k=7", "7GB", "@daily", "@weekly", "Asia/Tokyo", "2020-01-02", "2020-01-03",
         "7", "https://x.invalid", "FAILED", "cpus=7", "X=7", "/x", "local", "viewer", "x:7", "y:7", "X",
         "Y", "2100-01-01")  # fmt: skip
GUESSES = {"DURATION": "7m", "SIZE": "7GB", "WHEN": "2020-01-02", "ZONE": "Asia/Tokyo", "RUN": RUNS[0],
           "NAME=VALUE": "k=7", "KEY=VALUE": "k=7", "EXPRESSION": "@daily", "ADDRESS": "x:7"}  # fmt: skip


def listed():
    """The sections of `unchecked.txt`, each a set of "command: argument"."""
    sections = {}
    for line in Path(__file__).with_name("unchecked.txt").read_text().splitlines():
        if line.startswith("["):
            section = sections[line.strip("[]")] = set()
        elif line and not line.startswith("#"):
            key, names, _reason = map(str.strip, line.split("|"))
            section |= {f"{key}: {name}" for name in names.split()}
    return (
        sections["shown"],
        sections["queried"],
        sections["conditional"],
        sections["local"] | sections["unseen"],
    )


SHOWN, QUERIED, CONDITIONAL, LOCAL = listed()
# `test_lists.py` and `test_plans.py` check these, which mean the same everywhere.
FILTERS = ("limit", "since", "until", "since_ms", "until_ms", "state", "pipeline", "search", "tags")
PLAN_OPTIONS = ("dry_run", "if_plan")
CROSS_CHECKED = 3  # the first examples; later ones only serve the arguments that they name
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")  # see `_no_open_files`


class Trials:
    """The uses of one command or route. A use is a mapping from arguments to their values."""

    def __init__(self, key, invoke, *, examples, candidates):
        self._key, self._invoke, self._examples = key, invoke, examples
        self._candidates, self._outcomes = candidates, {}

    def _outcome(self, use, *, again=False):
        at = repr(sorted(use.items())), again
        if at not in self._outcomes:
            self._outcomes[at] = self._invoke(use)
        return self._outcomes[at]

    def _gets_through(self, use, part):
        found = self._outcome(use)
        return not found.error if part == "shown" else bool(getattr(found, part))

    def _differ(self, example, other, part):
        first, second = (getattr(self._outcome(one), part) for one in (example, other))
        if first == second:
            return False
        # Ids and tokens are drawn at random: only fields that repeat are compared.
        again = getattr(self._outcome(example, again=True), part)
        assert first.keys() == again.keys(), self._key
        return first.keys() != second.keys() or any(
            first[path] == again[path] != second[path] for path in first
        )

    def _effect(self, name, example, values, part):
        """The values to go on with if one has an effect; else "ignored" or "refused"."""
        without = {k: v for k, v in example.items() if k != name}
        others = [
            one for one in (without, *({**example, name: v} for v in values)) if one != example
        ]
        verdict = "refused"
        for other in others:
            if self._gets_through(other, part):
                if self._differ(example, other, part):
                    return [other.get(name, example.get(name))]
                verdict = "ignored"
        # A switch has no value to lose: it may decide whether anything is sent, as --dry-run does.
        is_switch = all(one is True or one is False or one == () for one in values)
        if is_switch and not all(self._gets_through(one, part) for one in others):
            return values
        return verdict

    def _problem(self, name, *, sends):
        full = f"{self._key}: {name}"
        part = "shown" if full in SHOWN else "sent" if sends and full not in QUERIED else "queried"
        usable = [one for one in self._examples if self._gets_through(one, part)]
        if len(usable) < len(self._examples):
            example = next(one for one in self._examples if one not in usable)
            return f"{self._key}: nothing is {part} for {example}: {self._outcome(example).error}"
        values = [*(one[name] for one in usable if name in one), *self._candidates[name]]
        proven = []
        for example in sorted(usable, key=lambda one: name not in one):
            if proven and example not in usable[:CROSS_CHECKED]:
                continue
            effect = self._effect(name, example, proven or values, part)
            if effect == "ignored" and proven:  # the example may have that value by default
                effect = self._effect(name, example, values[:3], part)
            if effect == "ignored" and part != "shown" and full not in CONDITIONAL:
                return f"{full} is ignored beside {example}"
            if isinstance(effect, list):
                if part == "shown" or full in CONDITIONAL:
                    return ""
                proven = proven or effect
        return "" if proven else f"{full} has no effect on what is {part}"

    def problems(self, *, sends=False):
        """Each argument must have an effect, and beside other examples have one or be refused."""
        names = [name for name in self._candidates if f"{self._key}: {name}" not in LOCAL]
        if not names:
            return []
        sends = sends or any(self._outcome(one).sent for one in self._examples)
        return list(filter(None, dict.fromkeys(self._problem(name, sends=sends) for name in names)))


# --- commands -------------------------------------------------------------------------------------


def client_commands(command=cli, path=""):
    """By canonical path. Servers and local tools have no `client_options`; a noun borrows a verb's."""
    if isinstance(command, click.Group):
        for name in command.list_commands(click.Context(command)):
            yield from client_commands(command.canonical(name), f"{path} {name}".strip())
    elif any(one.name == "masters" and not one.expose_value for one in command.params):
        yield path, command


def is_plan_option(option):
    return option.name in PLAN_OPTIONS and not option.expose_value


def params_of(command):
    """By flag, or by name in capitals. `--masters` has its own test, and `--json` is a format."""
    found = {}
    is_list = command.name in ("list", "history", "messages", "snapshots")
    passed_over = (
        FILTERS if is_list else PLAN_OPTIONS * any(is_plan_option(one) for one in command.params)
    )
    for one in command.params:
        if isinstance(one, click.Argument):
            found[one.name.upper()] = one
        elif not one.hidden and one.name not in ("masters", "json", "if_plan", *passed_over):
            found[max(one.opts, key=len)] = one
            found |= dict.fromkeys(one.secondary_opts, one)
    return found


def words_for(param):
    """Candidates for the words of a parameter's value."""
    if getattr(param, "is_flag", False):
        return [()]
    if isinstance(param.type, click.Choice):
        values = param.type.choices
    elif isinstance(param.type, click.types.IntParamType | click.types.FloatParamType):
        values = ("7", "1", "700")
    elif isinstance(param.type, click.Path | click.File):
        values = ("x.yaml", "y.yaml")
    else:
        guess = GUESSES.get(param.metavar or param.name.upper())
        values = (guess, *TEXTS) if guess else TEXTS
    return [(str(one),) * max(param.nargs, 1) for one in values]


def read_example(line, params):
    """A command line as the words of each parameter."""
    given, words = {}, shlex.split(line)
    positional = [name for name in params if not name.startswith("-")]
    while words:
        if words[0].startswith("--"):
            name = words.pop(0)
            count = 0 if params[name].is_flag else params[name].nargs
        else:
            name = positional.pop(0)
            count = (
                2 if (params[name].metavar or "").startswith("[RUN] ") and words[0] in RUNS else 1
            )
        given[name], words = tuple(words[:count]), words[count:]
    return given


def dropped_by(path, command, recorder):
    params = params_of(command)

    def invoke(given):
        flags = [word for name in given if name[0] == "-" for word in (name, *given[name])]
        rest = [word for name in params if name[0] != "-" for word in given.get(name, ())]
        work = functools.partial(command.main, flags + rest, "titan", standalone_mode=False)
        return recorder.outcome_of(work)

    values = {name: words_for(one) for name, one in params.items()}
    least = {
        name: values[name][0]
        for name, one in params.items()
        if one.required or name == "--yes" or isinstance(one, click.Argument)
    }
    bases = [read_example(line, params) for line in COMMANDS.get(path, ())] or [least]
    return Trials(path, invoke, examples=bases, candidates=values).problems()


def test_every_argument_of_a_command_reaches_the_cluster(recorder):
    found = []
    for path, command in client_commands():
        found += dropped_by(path, command, recorder)
    assert not found, "\n".join(found)


def test_a_groups_masters_hold_for_its_subcommand(recorder, monkeypatch):
    dialled = []
    monkeypatch.setattr(ask, "first_masters", lambda given: dialled.append(given) or given)
    monkeypatch.setenv("TITAN_MASTERS", "c:1")
    for typed in ("--masters a:1 list", "--masters a:1 list --masters b:1", "list"):
        work = functools.partial(cli.main, ["volumes", *typed.split()], standalone_mode=False)
        assert not recorder.outcome_of(work).error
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


def key_of(endpoint):
    return f"{endpoint.method} {re.sub(r':[^}]*', '', endpoint.path).removeprefix('/api/v1')}"


def parameters_of(endpoint):
    """The candidates for each of `{path}`, `?query` and `body`, and the least that a request has."""
    in_path = re.findall(r"\{(\w+)", endpoint.path)
    values = {f"{{{name}}}": RUNS if name == "run" else ("x", "y", "7", "1") for name in in_path}
    required = list(values)
    is_derived = endpoint.serve.__module__ == operations.__name__
    for mark, kind in (("?", endpoint.query), ("", endpoint.body)):
        passed_over = FILTERS if is_derived and not endpoint.changes else ()
        passed_over += (
            PLAN_OPTIONS if kind and issubclass(kind, operations.Planned) else ("if_plan",)
        )
        for field in getattr(types.type_info(kind), "fields", ()):
            if field.name not in ("consistent", *passed_over):  # The server acts on the first.
                values[name := mark + field.encode_name] = values_of(field.type)
                required += [name] * field.required
    return values, {name: values[name][0] for name in required}


def serve(endpoint, given, recorder, runner):
    path = {k[1:-1]: v for k, v in given.items() if k[0] == "{"}
    query = {k[1:]: v for k, v in given.items() if k[0] == "?"}
    body = {k: v for k, v in given.items() if k[0] not in "{?"}
    call = Call(
        SimpleNamespace(headers={}, method=endpoint.method, url="x", host="x", remote="x"),
        path,
        msgspec.convert(query, endpoint.query),
        endpoint.body and msgspec.convert(body, endpoint.body),
        msgspec.json.encode(body),
    )
    api = recorder.api()
    if "/account/" in endpoint.path:
        api = api.inside(api.namespace, by=api.caller._replace(name="x"))
    answer = runner.run(endpoint.serve(api, call))
    return getattr(answer, "body", answer)


def dropped_at(endpoint, recorder, runner):
    def invoke(given):
        return recorder.outcome_of(lambda: serve(endpoint, given, recorder, runner))

    values, least = parameters_of(endpoint)
    bases = [least | one for one in ROUTES.get(key_of(endpoint), [{}])]
    trials = Trials(key_of(endpoint), invoke, examples=bases, candidates=values)
    return trials.problems(sends=endpoint.changes)


def test_every_parameter_of_a_route_reaches_the_cluster(recorder):
    found = []
    with asyncio.Runner() as runner:
        for endpoint in ENDPOINTS:
            found += dropped_at(endpoint, recorder, runner)
    assert not found, "\n".join(found)


def test_the_lists_name_only_what_exists():
    arguments = {path: params_of(command) for path, command in client_commands()}
    arguments |= {key_of(one): parameters_of(one)[0] for one in ENDPOINTS}
    known = {f"{key}: {name}" for key, names in arguments.items() for name in names}
    assert (SHOWN | QUERIED | CONDITIONAL | LOCAL) - known == set()
    assert {*COMMANDS, *ROUTES} - arguments.keys() == set()
