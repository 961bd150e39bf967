"""The command tree follows docs/reference/conventions.md, and every alias reaches its command."""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path

import click
import pytest

from tests.cli.spellings import canonical
from titan.cli import aliases, main
from titan.spec.messages import amount_of
from titan.spec.messages_v6 import V6_TEXTS

ROOT = Path(__file__).parents[2]
SHOWN = ("titan/**/*.py", "web/src/**/*.ts*", "examples/**/*.md", "examples/**/*.py",
         "examples/**/*.yaml", "README.md", "docs/**/*.md", "monitoring/*")  # fmt: skip
HASHED = ROOT / "titan/spec/messages_v6.py"  # only its keys are shown


def walk(path="", command=main.cli):
    yield path, command
    if isinstance(command, click.Group):
        for name in command.list_commands(click.Context(command)):
            yield from walk(f"{path} {name}".strip(), command.at(name))


def parsed(line):
    root = click.Context(main.cli, info_name="titan", help_option_names=["--help"])
    name, command, rest = main.cli.resolve_command(root, line.split())
    with command.make_context(name, rest, parent=root) as ctx:
        return ctx.command_path, ctx.params


def test_nouns_have_the_verbs_of_the_conventions():
    page = (ROOT / "docs/reference/conventions.md").read_text()
    table = page.partition("| Noun | Verbs |")[2].partition("\n\n")[0]
    rows = [re.findall("`(.+?)`", row) for row in table.splitlines()[2:]]
    nouns = {path: one for path, one in walk() if path and isinstance(one, click.Group)}
    assert {row[0]: set(row[1:]) for row in rows} == {
        path: {verb for verb in one.commands if f"{path} {verb}" not in nouns}
        for path, one in nouns.items()
    }


def test_an_option_has_one_type_and_no_unit_in_its_name():
    kinds = defaultdict(set)
    for path, command in walk():
        for one in command.params:
            if path and isinstance(one, click.Option) and not one.hidden:
                flag = max(one.opts, key=len)
                metavar = one.make_metavar(click.Context(command))
                assert not re.search("-(mb|ms|s|seconds)$", flag), path
                assert metavar not in ("SECONDS", "HOURS", "MS", "TIME"), path
                is_count = one.type.name.startswith("integer")
                unit = metavar if metavar in ("DURATION", "SIZE", "WHEN") else ""
                kinds[flag].add((one.is_flag, is_count, unit))
    assert {flag: kind for flag, kind in kinds.items() if len(kind) > 1} == {}


def test_every_alias_reaches_its_canonical_command_or_option():
    root = click.Context(main.cli, info_name="titan", help_option_names=["--help"])
    for old, new in aliases.COMMANDS.items():
        found = main.cli.resolve_command(root, [*old.split(), "--help"])[1]
        assert found is main.cli.at(new), old
    for path, options in aliases.OPTIONS.items():
        params = {flag: one for one in main.cli.at(path).params for flag in one.opts}
        for old, new in options.items():
            assert params[old].target is params[getattr(new, "flag", new)]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("teams remove a", "namespaces reset a"),
        ("namespaces remove a", "namespaces delete a"),
        ("runs --name etl", "runs list --pipeline etl"),
        ("jobs set --group g", "jobs list set --items-of g"),
        ("workers --json drain w --timeout 90", "workers drain w --timeout 1m30s"),
        ("cluster retention --runs 5", "cluster retention set --runs 5"),
        ("ca rotate --keep-old 2", "cluster ca rotate --keep-old-for 2h"),
        ("tokens create a --for 30 --in x", "tokens create a --ttl 30d --in-namespace x"),
        ("node --data d --rtt-budget-ms 40", "master --data d --rtt-budget 40ms"),
        ("worker --data d --keep-logs-mb 1024", "worker --data d --keep-logs-size 1GiB"),
    ],
)
def test_a_released_spelling_keeps_its_meaning(old, new):
    assert parsed(old) == parsed(new)


@pytest.mark.parametrize(
    "line", ["runs list --name a --pipeline b", "budgets set x --wall-time 1h --wall 10"]
)
def test_both_spellings_of_an_option_are_refused(line):
    with pytest.raises(click.UsageError):
        parsed(line)


def test_no_command_line_that_users_read_has_a_hidden_spelling():
    texts = {path: path.read_text() for pattern in SHOWN for path in ROOT.glob(pattern)}
    texts[HASHED] = "\n".join(V6_TEXTS)
    assert [path for path, text in texts.items() if canonical(text) != text] == []


def test_a_resource_is_written_and_shown_in_the_units_of_a_pipeline_file():
    given = parsed("worker --data d --resource memory=16GiB --resource cpus=0.5")[1]["resources"]
    assert given == {"memory_mb": 16384, "cpu_milli": 500}
    assert [amount_of(n, name) for name, n in given.items()] == ["0.5 cpus", "16GiB of memory"]
    assert amount_of(16383, "memory_mb") == "15.99GiB of memory"
    assert parsed("worker --data d --resource memory=3")[1]["resources"] == {"memory": 3}
