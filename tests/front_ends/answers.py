"""What every command, route, verb and MCP tool answers on the recorder's state.

Each use starts from that state, and its commands are applied. An answer is one line of text, without
what differs from run to run.
"""

import asyncio
import functools
import inspect
import re
import shlex
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec

from tests.front_ends.examples import COMMANDS, KEYWORDS, LISTED, ROUTES, RUNS, TOOLS, VERBS
from tests.front_ends.test_arguments import (
    client_commands,
    key_of,
    parameters_of,
    params_of,
    serve,
    words_for,
)
from titan.master.http.routes import ENDPOINTS
from titan.sdk import AsyncClient
from titan.sdk.nouns import all_nouns

_VARYING = re.compile(
    r"\br-(?!0{19})\w{20}\b|\bl-\w{20}\b|\b[0-9a-f]{12,}\b|titan[-_](join|access|token)[\w.-]+"
    r"|(?<=plan=')\w+"
)
_GUESSES = {"run": RUNS[0], "run_id": RUNS[0], "job": "x", "job_id": "x", "number": 1}


def _command_uses():
    for path, command in client_commands():
        if path == "mcp":  # a server
            continue
        params = params_of(command)
        least = [
            word
            for name, param in params.items()
            if param.required or name == "--yes"
            for word in (*[name] * name.startswith("-"), *words_for(param)[0])
        ]
        has_json = any(param.name == "json" for param in command.params)
        for line in COMMANDS.get(path, [LISTED.get(path, shlex.join(least))])[:2]:
            for words in (shlex.split(line), [*shlex.split(line), "--json"])[: 1 + has_json]:
                work = functools.partial(command.main, words, "titan", standalone_mode=False)
                yield f"titan {path} {shlex.join(words)}".strip(), work


def _route_uses(recorder):
    for endpoint in ENDPOINTS:
        least = parameters_of(endpoint)[1]
        given = least | ROUTES.get(key_of(endpoint), [{}])[0]
        yield key_of(endpoint), functools.partial(serve, endpoint, given, recorder, asyncio)


async def _call_verb(noun, name, arguments):
    async with AsyncClient() as client:
        verb = getattr(functools.reduce(getattr, noun.split("."), client), name)
        answer = verb(*arguments, **KEYWORDS.get(f"{noun}.{name}", {}))
        if isinstance(answer, AsyncIterator):
            return await anext(answer)
        return await answer if inspect.isawaitable(answer) else type(answer).__name__


def _verb_uses():
    for noun, kind in all_nouns().items():
        for name, function in inspect.getmembers(kind, inspect.isfunction):
            if name.startswith("_"):
                continue
            _, *parameters = inspect.signature(function).parameters.values()
            required = [
                p.name for p in parameters if p.default is p.empty and p.kind < p.KEYWORD_ONLY
            ]
            is_of_job = [p.name for p in parameters][1:2] == ["job"]
            guessed = (RUNS[0], "x") if is_of_job else [_GUESSES.get(p, "x") for p in required]
            call = functools.partial(_call_verb, noun, name, VERBS.get(f"{noun}.{name}", guessed))
            yield f"client.{noun}.{name}", lambda call=call: asyncio.run(call())


def _tool_uses():
    from titan.mcp.server import TitanServer
    from titan.mcp.service import Limits, Service

    async def call(tool):
        required = tool.input_schema.get("required", ())
        given = TOOLS.get(tool.name, {name: _GUESSES.get(name, "x") for name in required})
        return [part.text for part in (await server.call_tool(tool.name, given)).content]

    with asyncio.Runner() as runner:
        server = TitanServer(Service(AsyncClient(), name="", limits=Limits()))
        for tool in runner.run(server.list_tools()):
            yield f"mcp {tool.name}", lambda tool=tool: runner.run(call(tool))


def _text_of(value):
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return msgspec.json.encode(value, enc_hook=_plain, order="deterministic").decode()


def _plain(value):
    if isinstance(value, list):
        return list(value)
    return str(value) if isinstance(value, str | Path) else type(value).__name__


def answers(recorder, front_end):
    """Return the answer of each use of one front end."""
    uses = {
        "commands": _command_uses,
        "routes": functools.partial(_route_uses, recorder),
        "verbs": _verb_uses,
        "tools": _tool_uses,
    }[front_end]
    found, project, files = {}, Path.cwd(), set(Path.cwd().parent.glob("**/*"))
    for name, work in uses():
        with recorder.applying() as applied:
            outcome = recorder.outcome_of(work)
        if "SimpleNamespace" in outcome.error:  # It needs more of a master than the recorder has.
            continue
        returned, printed = outcome.shown[""]
        parts = {
            "applies": " ".join(applied),
            "returns": "" if returned is None else _text_of(returned),
            "prints": printed,
            "raises": outcome.error,
        }
        text = " | ".join(f"{what}: {part}" for what, part in parts.items() if part)
        text = text.replace(str(project.parent), "~")
        found[name] = _VARYING.sub("…", text).replace("\r", "").replace("\n", "\\n")
        for path in set(project.parent.glob("**/*")) - files:
            shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)
    return found
