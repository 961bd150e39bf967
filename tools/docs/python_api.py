"""The Python API reference: one mkdocstrings directive for each public name of `titan.sdk`."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

from titan import sdk, testing
from titan.sdk.nouns import all_nouns
from tools.docs.common import required


def render() -> Iterator[str]:
    """Yields the client first and the asyncio classes last."""
    public = {name: getattr(sdk, name) for name in sdk.__all__}
    public |= {name: getattr(testing, name) for name in testing.__all__}
    for name in sorted(
        public, key=lambda n: (n != "TitanClient", n.startswith("Async"), n.lower())
    ):
        value = public[name]
        docstring = required(value.__doc__, of=f"titan.sdk.{name}")
        if not callable(value):
            yield f"## {name}\n\n{inspect.cleandoc(docstring)}"
            continue
        members = _members(value)
        if twin := name.startswith("Async") and public.get(name[5:], sdk.TitanClient):
            members = [member for member in members if not hasattr(twin, member)]
        options = f"{{members: {members or 'false'}, inherited_members: {members}}}"
        if name == "TitanJob":  # its own signature also collects unknown fields
            options = f"{options[:-1]}, merge_init_into_class: false}}"
        yield f"::: {value.__module__}.{name}\n    options: {options}"
        if name == "TitanJob":
            yield _job_signature()
        if twin:
            link = f"[`{twin.__name__}`](#{twin.__module__}.{twin.__name__})"
            yield f"For the methods that `{name}` shares with the synchronous API, see {link}."
        if name == "TitanClient":
            for noun, kind in all_nouns().items():
                verbs = [
                    name
                    for name, _ in inspect.getmembers(kind, inspect.isfunction)
                    if name[0] != "_"
                ]
                options = f"heading: client.{noun}, toc_label: client.{noun}, show_labels: false"
                options += (
                    f", merge_init_into_class: false, members: {verbs}, inherited_members: {verbs}"
                )
                yield f"::: {kind.__module__}.{kind.__name__}\n    options: {{{options}}}"


def _job_signature() -> str:
    given = inspect.signature(sdk.TitanJob).parameters
    lines = ["id: str", f"file: {given['file'].annotation} = None", "*"]
    lines += [
        f"{name}: {one.annotation} = {one.default!r}"
        for name, one in given.items()
        if name not in ("id", "file", "unknown")
    ]
    return "```python\nTitanJob(\n" + "".join(f"    {line},\n" for line in lines) + ")\n```"


def _members(value: object) -> list[str]:
    """Returns the public methods and properties, all of which must have a docstring."""
    found = set()
    for base in getattr(value, "__mro__", ()):
        for name, member in vars(base).items():
            is_public = base.__module__.startswith("titan.") and not name.startswith("_")
            if is_public and (inspect.isroutine(member) or isinstance(member, property)):
                required(inspect.getdoc(getattr(value, name)), of=f"{base.__name__}.{name}")
                found.add(name)
    return sorted(found)
