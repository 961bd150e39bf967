"""What is masked of a password that is part of a URL."""

from __future__ import annotations

import re
import string

import pytest

from titan.exec.python.builds import public_text
from titan.spec.secret_forms import forms_of, with_passwords

PASSWORD = "head@middle@Tail"
URL = f"https://ci:{PASSWORD}@index.example/simple"


@pytest.mark.parametrize(
    "forms", [forms_of([PASSWORD]), forms_of([URL]), with_passwords([], urls=[URL])]
)
@pytest.mark.parametrize("tail", ["middle@Tail", "middle%40Tail", "Tail"])
def test_the_tail_of_a_password_is_masked(forms: list[bytes], tail: str) -> None:
    line = f"fatal: unable to access 'https://{tail}@index.example/'".encode()
    for form in forms:
        line = line.replace(form, b"*")
    assert line == b"fatal: unable to access 'https://*index.example/'"


def test_the_status_of_a_build_has_no_part_of_a_password() -> None:
    assert public_text(URL) == "https://index.example/simple"


def test_skipping_the_escapes_of_plain_text_loses_no_form(monkeypatch: pytest.MonkeyPatch) -> None:
    values = [f"{char}a-long{char}secret{char}" for char in string.printable + "é"]
    forms = forms_of(values)
    monkeypatch.setattr("titan.spec.secret_forms._NEVER_ESCAPED", re.compile("(?!)"))
    assert forms == forms_of(values)
