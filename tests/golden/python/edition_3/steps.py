"""Steps with declared files, an opaque input, a stream, a signal, an error and its compensation."""

from concurrent.futures import ThreadPoolExecutor
from email.message import EmailMessage
from pathlib import Path

from shop import effect, interrupt

from titan.sdk import current, step


def append(word):
    effect(f"append {word}")
    with Path("report.txt").open("a") as file:
        file.write(word)


def send(message):
    effect(f"send {message['To']}")
    return str(message["To"])


def words():
    effect("words")
    yield from "xy"


def ship():
    effect("ship")
    raise KeyError("missing")


me = current()
step("charge", effect, "charge")
try:
    step("ship", ship)
except KeyError as error:
    step("refund", undoes="charge")(effect, "refund")
    seen = [error.args[0]]
seen += step("words", words)
for name in "ab":
    step("append", files=["report.txt"])(append, name)
    mail = EmailMessage()
    mail["To"] = name
    seen.append(step("send", send, mail))
with ThreadPoolExecutor() as pool:
    list(pool.map(lambda number: step("count", key=number)(effect, f"count {number}"), (1, 2)))
if me.number == 1:
    me.client.signal(me.run, "go", "yes")
seen.append(me.wait_signal("go").payload)
interrupt()
step("append", files=["report.txt"])(append, "c")
me.set_output([*seen, Path("report.txt").read_text()])
