"""Signatures of web hooks: the senders' own examples, and what must not pass."""

from __future__ import annotations

import base64
import hashlib
import hmac

import pytest
from multidict import CIMultiDict

from titan.errors import AccessDenied
from titan.master.http.signatures import Request, check, names

SLACK_BODY = (  # the example of Slack's own documentation
    b"token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V"
    b"&channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text="
    b"&response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%2F397700885554"
    b"%2F96rGlfmibIGlgcZRskXaIFfN&trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c"
)
KEY = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"  # of Standard Webhooks' reference library


def mac(secret: bytes, text: bytes) -> str:
    return hmac.new(secret, text, hashlib.sha256).hexdigest()


CASES = {
    "github": (  # the example of GitHub's own documentation
        "It's a Secret to Everybody",
        {
            "X-Hub-Signature-256": "sha256="
            "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
        },
        b"Hello, World!",
        0,
    ),
    "slack": (
        "8f742231b10e8888abcd99yyyzzz85a5",
        {
            "X-Slack-Request-Timestamp": "1531420618",
            "X-Slack-Signature": "v0="
            "a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503",
        },
        SLACK_BODY,
        1531420618,
    ),
    "standard": (
        KEY,
        {
            "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
            "webhook-timestamp": "1614265330",
            "webhook-signature": "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
        },
        b'{"test": 2432232314}',
        1614265330,
    ),
    "stripe": (
        "whsec_x",
        {"Stripe-Signature": f"t=1492774577,v1=00,v1={mac(b'whsec_x', b'1492774577.{}')},v0=6f"},
        b"{}",
        1492774577,
    ),
    "gitlab": ("token", {"X-Gitlab-Token": "token"}, b"{}", 0),
}


@pytest.mark.parametrize("sender", CASES)
def test_the_senders_own_signature_passes_and_no_other(sender: str) -> None:
    secret, headers, body, at = CASES[sender]
    request = Request(CIMultiDict(headers), body, at + 200)
    check(sender, request, secret)
    for wrong in (
        (request, f"{secret}x" if sender != "standard" else KEY.lower()),
        (request._replace(headers=CIMultiDict()), secret),
        *([] if sender == "gitlab" else [(request._replace(body=body + b" "), secret)]),
        *([(request._replace(now_s=at + 301), secret)] if at else []),
        *([(request._replace(now_s=at - 301), secret)] if at else []),
    ):
        with pytest.raises(AccessDenied):
            check(sender, *wrong)


def test_gitlabs_signing_token_is_checked_where_there_is_one() -> None:
    secret, headers, body, at = CASES["standard"]
    both = Request(CIMultiDict({**headers, "X-Gitlab-Token": "x"}), body, at)
    check("gitlab", both, secret)
    with pytest.raises(AccessDenied):
        check("gitlab", both._replace(body=b"{}"), secret)
    with pytest.raises(AccessDenied, match="not a valid signing token"):
        check("gitlab", both, base64.b64encode(b"x").decode() + "!")


def test_an_event_keeps_its_name_when_it_is_sent_again() -> None:
    headers = CIMultiDict({"X-GitHub-Delivery": "72d3162e", "X-GitHub-Event": "push"})
    assert names("github", Request(headers, b"", 0), {}) == ("72d3162e", "push")
    inner = {"event_id": "Ev1", "type": "event_callback", "event": {"type": "app_mention"}}
    assert names("slack", Request({}, b"", 0), inner) == ("Ev1", "app_mention")
    assert names("stripe", Request({}, b"", 0), {"id": "evt_1", "type": "x.y"}) == ("evt_1", "x.y")
    nameless = names("github", Request({}, b"a", 0), [])
    assert nameless == names("github", Request({}, b"a", 1), [])
    assert nameless != names("github", Request({}, b"b", 0), [])
