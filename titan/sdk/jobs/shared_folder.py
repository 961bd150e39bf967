"""Scripts that run in a worker's shared folder (`titan worker --shared`), as in Titan v1.

v1 kept scripts in one folder and started them in `shared` below it; its pipelines use both places. On a
worker without such a folder the script runs in the job's own.
"""

from __future__ import annotations

from typing import Final

# The text is run, not the file: another job may put a script of the same name there meanwhile.
_PYTHON: Final = """\
def _enter(name, text):
    import os, sys
    home = os.environ.get("TITAN_SHARED", "")
    is_shared = os.path.isdir(home)
    script = os.path.join(home if is_shared else os.getcwd(), name)
    part = script + "." + os.environ["TITAN_ATTEMPT"]
    with open(part, "wb") as file:
        file.write(text)
    os.replace(part, script)
    if is_shared:
        os.makedirs(os.path.join(home, "shared"), exist_ok=True)
        os.chdir(os.path.join(home, "shared"))
    sys.argv[0] = globals()["__file__"] = script
    sys.path[0] = os.path.dirname(script)
    return compile(text, script, "exec")
exec(_enter(
    {name!r},
    {text!r},
))
"""
_SHELL: Final = """\
#!/bin/bash
if [ -d "$TITAN_SHARED" ]; then mkdir -p "$TITAN_SHARED/shared" && cd "$TITAN_SHARED/shared" || exit; fi
"""


def python_script(name: str, text: bytes) -> str:
    """The `script_content` that runs this Python script there."""
    return _PYTHON.format(name=name, text=text)


def shell_script(text: str) -> str:
    """The `script_content` that runs this script for bash there."""
    return _SHELL + text
