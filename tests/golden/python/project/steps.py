"""Steps with files, objects, a stream, seeded random numbers and an error."""

import random
import sqlite3
import tempfile
from pathlib import Path

from shop import effect, interrupt

from titan.sdk import current, step


class Ledger:
    def __init__(self):
        self.prices = {f"item {number}": number for number in range(2000)}
        self.entries = []

    def book(self, item):
        effect(f"book {item}")
        self.entries.append(self.prices[item])
        return self


def write(folder):
    effect("write")
    Path(folder, "scratch").write_text("scratch")
    Path("report.txt").write_text("report")
    random.random()
    return Path("report.txt").resolve()


def insert(number):
    effect(f"insert {number}")
    with database:
        database.execute("insert into numbers values (?)", (number,))


def words():
    effect("words")
    for word in "a", "b":
        with Path("report.txt").open("a") as file:
            file.write(f" {word}")
        yield word


def fail():
    effect("fail")
    Path("partial.txt").write_text("partial")
    raise KeyError("missing")


random.seed(1)
database = sqlite3.connect("numbers.db")
database.execute("create table numbers (number)")
with tempfile.TemporaryDirectory() as temporary:
    report = step("write", key=1)(write, temporary)
    try:
        step("fail", fail)
    except KeyError as error:
        seen = [error.args[0], *step("words", words)]
    ledger = Ledger()
    for number in 1, 2:
        ledger = step("book", ledger.book, f"item {number}")
        step("insert", insert, number)
    interrupt()
    step("insert", insert, 3)
    seen += [path.read_text() for path in (report, Path(temporary, "scratch"), Path("partial.txt"))]
[(total,)] = database.execute("select sum(number) from numbers")
current().set_output([*seen, ledger.entries, total, round(random.random(), 4)])
