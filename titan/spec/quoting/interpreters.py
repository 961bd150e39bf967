"""Finds the words of a command that another interpreter runs as code: `sh -c`, `python -c`, `ssh`."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final, NamedTuple

from titan.limits import COMMAND_OPTIONS_MAX
from titan.spec.quoting.slots import MARK, WORD, Word, joined, restrict

SHELL: Final = "sh"
UNKNOWN: Final = "unknown"  # a language whose quoting Titan does not know


class _Options(NamedTuple):
    """The command line of an interpreter. Options are separated by spaces."""

    language: str
    code: str = ""  # options that take code
    valued: str = ""  # other options that take an argument
    final: str = ""  # options that name the program to run


_SH: Final = _Options(SHELL, "", "-o -O --rcfile --init-file")
_SSH: Final = _Options(SHELL, "", " ".join(f"-{letter}" for letter in "BbcDEeFIiJLlmOoPpQRSWw"))
_INTERPRETERS: Final = {
    **dict.fromkeys(("sh", "bash", "dash", "ash", "ksh", "mksh", "zsh", "rbash"), _SH),
    **dict.fromkeys(
        ("python", "pypy", "ipython"),
        _Options("python", "-c", "-W -X --check-hash-based-pycs", "-m"),
    ),
    **dict.fromkeys(
        ("node", "nodejs", "bun"),
        _Options("node", "-e -p -pe --eval --print", "-r -C --require --import --input-type"),
    ),
    **dict.fromkeys(("Rscript", "R"), _Options("R", "-e", "", "-f --file")),
    **dict.fromkeys(("fish", "csh", "tcsh", "pwsh"), _Options(UNKNOWN, "-c -Command --command")),
    "perl": _Options("perl", "-e -E", "-I -M -m -F"),
    "ruby": _Options("ruby", "-e", "-I -r -C -E"),
    "php": _Options("php", "-r", "-d -c", "-f"),
}
_SHELL_OPTION: Final = {  # programs that pass one option to a shell, wherever it stands
    **dict.fromkeys(("su", "runuser", "flock", "script", "sg"), "-c --command"),
    "sbatch": "--wrap",
    "nix-shell": "--run --command",
}
_SHELL_OPERANDS: Final = {  # programs that join their operands into a script
    "ssh": _SSH,
    "watch": _Options(SHELL, "", "-n --interval", "-x --exec"),
    "parallel": _Options(SHELL, "", "-j -P -n -N -a -S -I --jobs --joblog --colsep", "-q --quote"),
}
# Programs that run their arguments as a command with the environment and standard input unchanged.
_TRANSPARENT: Final = (
    "builtin", "busybox", "command", "env", "exec", "ionice", "nice", "nohup", "setsid", "stdbuf",
    "taskset", "time", "timeout",
)  # fmt: skip
# Those that may change the environment.
_LAUNCHERS: Final = (
    *_TRANSPARENT, "apptainer", "bundle", "chroot", "conda", "doas", "docker", "flock", "gosu", "kubectl",
    "mamba", "micromamba", "nsenter", "pdm", "pipenv", "pixi", "podman", "poetry", "runuser", "singularity",
    "srun", "sshpass", "sudo", "unshare", "uv", "uvx",
)  # fmt: skip
# Programs that run none of their arguments.
_TAKE_DATA: Final = (
    "echo", "printf", "grep", "egrep", "fgrep", "rg", "pgrep", "cat", "tee", "ls", "[", "[[", "test", "for",
)  # fmt: skip
_STDIN: Final = ("-", "/dev/stdin", "/dev/fd/0")
_WRAPPER_ARGUMENT: Final = re.compile(r"-(?!i|u|-[iu]|$)|[0-9]|\w+=", re.ASCII)
_BY_VARIABLE: Final = re.compile(r'"?\$\{?(?:(SHELL|BASH)\b|PYTHON)[^/]*', re.ASCII)


class Code(NamedTuple):
    """A program that a command runs."""

    language: str
    word: Word | None  # None: it comes from standard input
    has_environment: bool = False  # whether it certainly sees the job's environment variables


def program_name(word: Word) -> str:
    """`python` for `/usr/bin/python3.12` and for `$PYTHON`."""
    if found := _BY_VARIABLE.fullmatch(word.source):
        return "sh" if found[1] else "python"
    return word.text.rpartition("/")[2].rstrip(f"0123456789.{MARK}")


def language_of(script: str) -> str:
    """The language that a script's `#!` line asks for."""
    words = re.findall(r"[^ \t\r]+", script[2:].partition("\n")[0]) if script[:2] == "#!" else []
    names = [program_name(Word(one)) for one in words if one[0] != "-" and "=" not in one]
    name = next((one for one in names if one != "env"), "sh")
    return _INTERPRETERS[name].language if name in _INTERPRETERS else UNKNOWN


def unwrapped(words: list[Word]) -> list[Word]:
    """The command without wrappers such as `timeout 5`, as far as they certainly change nothing."""
    for at, word in enumerate(words):
        if program_name(word) not in _TRANSPARENT and not (
            at and _WRAPPER_ARGUMENT.match(word.text)
        ):
            return words[at:]
    return []


def code_in(words: list[Word]) -> Code | None:
    """The code that the command runs, if its words show any."""
    is_launched = bool(words) and program_name(words[0]) in _LAUNCHERS
    words = unwrapped(words)
    if not words or program_name(words[0]) in _TAKE_DATA:
        return None
    if code := _of_builtin(words[0].text, words[1:]):
        return code
    for at, word in enumerate(words):
        name, is_command = program_name(word), is_launched or not at
        is_option_value = at and words[at - 1].text in ("-u", "--user", "-n", "--name")
        if name in _INTERPRETERS:
            code = _of_interpreter(name, words[at + 1 : at + COMMAND_OPTIONS_MAX])
            if code and (code.word or is_command):
                return code._replace(has_environment=not at)
        elif is_command and at < COMMAND_OPTIONS_MAX and not is_option_value:
            if code := _of_shell_user(name, words[at + 1 :]):
                return code
            is_launched &= name not in _TAKE_DATA
    return None


def _of_builtin(name: str, arguments: list[Word]) -> Code | None:
    if arguments and arguments[0].text == "--":
        arguments = arguments[1:]
    if name in ("eval", "trap"):
        return Code(SHELL, joined(arguments if name == "eval" else arguments[:1]), True)
    if name == "alias":
        return Code(UNKNOWN, joined(arguments))
    if name in ("source", ".") and arguments:
        return _of_script(SHELL, arguments[0])
    return None


def _of_script(language: str, path: Word) -> Code | None:
    if path.source.startswith("<("):
        return Code(language, path)
    return Code(language, None) if path.text in _STDIN else None


def _of_interpreter(name: str, arguments: list[Word]) -> Code | None:
    known = _INTERPRETERS[name]
    flags, code, operands = _read_options(known, arguments)
    if known is _SH and "-c" in flags:
        code = operands[:1]
    if code:
        return Code(known.language, joined(code, separator="\n"))
    if any(flag in known.final.split() for flag in flags):
        return None
    if not operands or (known is _SH and "-s" in flags):
        return Code(known.language, None)
    return _of_script(known.language, operands[0])


def _of_shell_user(name: str, arguments: list[Word]) -> Code | None:
    """The script of a program that starts a shell by itself."""
    if name in _SHELL_OPTION:
        known = _Options(SHELL, _SHELL_OPTION[name])
        for at in range(min(len(arguments), COMMAND_OPTIONS_MAX)):
            if code := _read_options(known, arguments[at : at + 2])[1]:
                is_its_own = name not in _LAUNCHERS or _count_operands(arguments[: at + 1]) < 2
                return Code(SHELL, code[0]) if is_its_own else None
        return Code(SHELL, None) if name in ("su", "sbatch") else None
    if name == "sudo":
        flags, _, operands = _read_options(_Options(SHELL, "", "-u -g"), arguments)
        return Code(SHELL, None) if not operands and ("-i" in flags or "-s" in flags) else None
    if name not in _SHELL_OPERANDS:
        return None
    known = _SHELL_OPERANDS[name]
    flags, _, operands = _read_options(known, arguments)
    if any(flag in known.final.split() for flag in flags):
        return None
    if known is _SSH:  # a destination such as -oProxyCommand=… would run locally
        hooks = [one for one in arguments if re.match(r"(?:-o)?[A-Za-z]+Command[= ]", one.text)]
        restrict(joined(operands[:1] + hooks).all_slots, WORD)
        operands = _read_options(known, operands[1:])[2]
    end = next((at for at, one in enumerate(operands) if one.text.startswith(":::")), None)
    return Code(SHELL, joined(operands[:end]) if operands else None)


def _count_operands(words: list[Word]) -> int:
    return sum(not re.match(r"-|[0-9.]+$", word.text) for word in words)


def _read_options(known: _Options, words: list[Word]) -> tuple[list[str], list[Word], list[Word]]:
    """The options that are set, the code among their arguments, and the operands."""
    flags: list[str] = []
    code: list[Word] = []
    at = 0
    while at < min(len(words), COMMAND_OPTIONS_MAX) and re.match(r"[-+].", words[at].text):
        word, at = words[at], at + 1
        if word.text == "--":
            break
        names, attached = _split_option(known, word.text)
        flags += names
        if names[-1] in known.code.split():
            if attached:
                code.append(replace(word, text=attached))
            elif at < len(words) and words[at].text not in known.code.split():
                code.append(words[at])
                at += 1
        elif names[-1] in known.valued.split() and not attached:
            at += 1
        if names[-1] in known.final.split() or (code and known.language == "python"):
            break
    return flags, code, words[at:]


def _split_option(known: _Options, text: str) -> tuple[list[str], str]:
    """The options in one word such as `-euo`, and the argument attached to the last one."""
    with_argument = f"{known.code} {known.valued} {known.final}".split()
    if text.startswith("--") or text in with_argument:
        name, _, attached = text.partition("=")
        return [name], attached
    names: list[str] = []
    for at, letter in enumerate(text[1:], start=2):
        names.append(f"-{letter}")
        if names[-1] in with_argument or letter in (MARK, "."):
            if known is _SH:  # `-oc pipefail`: a shell attaches no arguments
                return [*(f"-{one}" for one in text[at:]), *names], ""
            return names, text[at:]
    return names, ""
