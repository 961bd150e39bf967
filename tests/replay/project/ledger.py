"""The world outside Titan: a file to which lines are only appended."""

import time
from pathlib import Path


def write(path, line):
    """Append the line, and return how often the file then has it."""
    with Path(path).open("a") as file:
        file.write(f"{line}\n")
    return read(path).count(line)


def read(path):
    return Path(path).read_text().splitlines() if Path(path).exists() else []


def notes(path):
    """The file through which a program and its test take turns. The model ignores it."""
    return f"{path}.notes"


def noted(path, name):
    """The values of the notes `name=value`."""
    return [line.partition("=")[2] for line in read(notes(path)) if line.startswith(f"{name}=")]


def note(path, name, value=""):
    write(notes(path), f"{name}={value}")


def wait_until(is_so):
    deadline = time.monotonic() + 300
    while not is_so():
        assert time.monotonic() < deadline
        time.sleep(0.1)
