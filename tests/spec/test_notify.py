"""Rules and addresses as people write them."""

from __future__ import annotations

from pathlib import Path

import pytest

from titan.errors import InvalidSpec
from titan.pipeline_file.loader import parse_pipeline
from titan.pipeline_file.written_form import pipeline_form
from titan.spec.channels import read_mail, shown, why_not_address
from titan.spec.notify import KINDS, Rules, read_rules, written_rules

JOBS = "\njobs: [{id: a, command: 'true'}]\n"
MAIL = "mailto:ann@example.org?smtp=mail.example.org"


def parse(text: str) -> Rules:
    return parse_pipeline(f"{text}{JOBS}".encode(), path=Path("p.yaml")).spec.notify


def test_a_file_says_who_is_told_what_and_after_how_long() -> None:
    text = "notify: {failed: ops, waiting: [ops, ann], late: {after: 30m, channel: ops}}"
    rules = parse(text)
    assert rules == {
        "failed": {"ops": 0},
        "waiting": {"ops": 0, "ann": 0},
        "late": {"ops": 1_800_000},
    }
    spec = parse_pipeline(f"{text}{JOBS}".encode(), path=Path("p.yaml")).spec
    form = pipeline_form("p", spec.jobs, parameters={}, notify=rules)
    assert parse(f"notify: {form['notify']}") == rules
    assert parse("") == parse("notify:") == {}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("ops", "must be a mapping like"),
        ("{master-down: ops}", "'master-down' is not one of failed, late, waiting"),
        ("{late: {after: soon, channel: ops}}", "invalid duration 'soon'"),
        ("{late: {channels: ops}}", "unknown key 'channels'; expected after or channel"),
        ("{failed: 'no name'}", "invalid channel name 'no name'"),
        ("{late: {after: 5m}}", "invalid channel name 'None'"),
    ],
)
def test_a_wrong_rule_says_what_is_right(text: str, words: str) -> None:
    with pytest.raises(InvalidSpec, match="notify") as raised:
        parse(f"notify: {text}")
    assert words in str(raised.value)


def test_rules_of_the_cluster_are_a_list_of_kinds() -> None:
    rules = read_rules("failed, late=30m")
    assert rules == {"failed": 0, "late": 1_800_000}
    assert written_rules(rules) == "failed, late=30m"
    assert read_rules("none") == {}
    assert read_rules(",".join(KINDS)) == dict(KINDS)
    with pytest.raises(ValueError, match="'fail' is not one of"):
        read_rules("fail")


@pytest.mark.parametrize(
    ("address", "words"),
    [
        ("hooks.example/x", "invalid URL"),
        ("https://", "nothing after https:"),
        ("https://h:port/", "invalid URL"),
        ("https://h/a b", "cannot contain spaces"),
        ("https://h/${{ secrets.A-B }}", "invalid name"),
        ("mailto:ann@example.org", "specify the SMTP server"),
        ("mailto://ann@example.org", "put the recipients first"),
        (f"{MAIL}&pass=x", "unknown mailto: option"),
        (f"{MAIL}&user=x", "both user and password"),
        (f"{MAIL}&user=x&password=y&tls=no", "requires TLS"),
    ],
)
def test_a_wrong_address_says_what_is_wrong(address: str, words: str) -> None:
    assert words in why_not_address(address)


def test_good_addresses_are_shown_without_what_lets_one_write_there() -> None:
    mail = f"{MAIL}:465&user=t%40x&password=${{{{ secrets.SMTP }}}}&from=t@example.org"
    for address, seen in (
        ("https://ann:pw@h:8/T0/B0?key=x", "https://h:8/…"),
        ("slack://${{ secrets.SLACK }}", "slack://…"),
        ("tgram://token/chat", "tgram://…"),
        (mail, "mailto:ann@example.org"),
    ):
        assert not why_not_address(address), address
        assert shown(address) == seen
    found = read_mail(mail)
    assert (found.host, found.port, found.user) == ("mail.example.org", 465, "t@x")
    assert found.password == "${{ secrets.SMTP }}"
    assert found.is_tls_first
    assert not read_mail("mailto:ann@example.org?smtp=127.0.0.1:25").tls
