"""Library objects as inputs: values decide which record a step gets, and clients do not."""

import asyncio
import queue
import random
import uuid

import pytest

from tests.sdk.test_equal_steps import mail, stamped_mail
from tests.steps.attempts import impatient
from tests.steps.cases import Case
from tests.steps.test_edges import attempt, give_new_code
from titan.errors import Conflict
from titan.exec.functions.codec import CallFailed
from titan.sdk import step

SENT, RECEIPTS = [], []
REFUSED = Conflict, CallFailed


@pytest.fixture
def case():
    SENT.clear()
    return Case(0)


def send(message, _client=None):
    if (name := message["To"][0]) == "x":
        raise LookupError(name)
    SENT.append(name)
    return name


async def send_later(message, client):
    return send(message, client)


def new_client():
    client = queue.Queue()
    client._session = uuid.uuid4().hex
    return client


def mail_with_id(name):
    message = mail(name)
    message["Message-ID"] = f"<{uuid.uuid4()}@example.org>"
    return message


def refilled(names):
    message = mail("a")
    for name in names:
        message.replace_header("To", f"{name}@example.org")
        yield message


def in_order(messages):
    RECEIPTS.clear()
    return lambda: RECEIPTS.extend(step("send", send, item, new_client()) for item in messages)


def together(messages):
    """The branches arrive in this order. One whose message is None does not reach its step."""

    async def branch(place, message, client):
        await asyncio.sleep(0.03 * place)
        if message is not None:
            RECEIPTS.append(message["To"][0] + await step("send", send_later, message, client))

    async def main(client):
        await asyncio.gather(*(branch(*pair, client) for pair in enumerate(messages)))

    RECEIPTS.clear()
    return lambda: asyncio.run(main(new_client()))


@pytest.mark.parametrize("make", [lambda names: map(mail, names), refilled])
def test_new_code_gets_no_receipt_for_another_recipient(case, make):
    attempt(case, in_order(make("ab")), cause="call_failed")
    give_new_code(case)
    attempt(case, in_order(make("ar")), raises=REFUSED)
    assert (RECEIPTS, SENT) == (["a"], ["a", "b"])


def test_new_code_may_correct_the_mail_that_failed(case, caplog):
    attempt(case, in_order(map(mail, "ax")), raises=LookupError, cause="call_failed")
    give_new_code(case)
    attempt(case, in_order(map(mail, "ab")))
    assert RECEIPTS == SENT == ["a", "b"]
    assert not caplog.text


@pytest.mark.parametrize("make", [mail, mail_with_id])
def test_a_new_concurrent_step_runs_once_the_records_are_claimed(case, make, caplog):
    attempt(case, together([make("b"), None]))
    attempt(case, together([make("a"), make("b")]))
    assert (sorted(RECEIPTS), SENT, caplog.text) == (["aa", "bb"], ["b", "a"], "")


def test_a_concurrent_step_neither_takes_nor_repeats_an_unclaimed_record(case):
    attempt(case, together([stamped_mail("b"), None]))
    with impatient():
        attempt(case, together(map(stamped_mail, "ab")), raises=REFUSED)
    assert (RECEIPTS, SENT) == ([], ["b"])


@pytest.mark.parametrize("make", [mail, mail_with_id, stamped_mail])
def test_a_plain_retry_refuses_only_other_values(case, make):
    attempt(case, in_order(map(make, "ab")))
    is_refused = make is stamped_mail
    attempt(case, in_order(map(make, "abc")), raises=REFUSED if is_refused else None)
    assert is_refused or RECEIPTS == SENT
    assert list("ab" if is_refused else "abc") == SENT


def test_a_record_that_has_gone_to_another_step_fails_the_retry(case):
    attempt(case, in_order([mail("a")]))
    attempt(case, in_order(map(mail, "ba")), raises=REFUSED)


def test_what_steps_change_in_a_value_does_not_count(case):
    def draw():
        dice = random.Random(1)
        SENT.append([step("draw", dice.randrange, 1000) for _ in range(3)])

    attempt(case, draw, cause="call_failed")
    give_new_code(case)
    attempt(case, draw)
    assert SENT[0] == SENT[1]


def test_new_code_gets_no_draw_of_another_seed(case):
    def draw(seed):
        return lambda: SENT.append(step("draw", random.Random(seed).random))

    attempt(case, draw(1), cause="call_failed")
    give_new_code(case)
    attempt(case, draw(2), raises=REFUSED)
    assert [random.Random(1).random()] == SENT


def test_concurrent_steps_may_share_a_value_that_differs_in_each_attempt(case):
    async def draw(dice):
        return step("draw", dice.random)

    async def main(dice):
        SENT.append(await asyncio.gather(draw(dice), draw(dice), asyncio.sleep(0)))

    for _ in range(2):
        attempt(case, lambda: asyncio.run(main(random.Random())))
    assert SENT[0] == SENT[1]
