"""Tokens, passwords and the key ring: what is kept never gives away what was shown."""

import pytest

from titan.errors import UserError
from titan.files.data_folders import KEYRING
from titan.security import passwords
from titan.security.keyring import Keyring, KeyringMissing, new_secrets_key
from titan.security.tokens import ACCESS, JOIN, Token, matches


@pytest.mark.parametrize("kind", [JOIN, ACCESS])
def test_a_token_survives_being_copied_and_says_when_it_was_cut_off(kind):
    token = Token.draw(kind, role="worker" * (kind == JOIN), authority="ab" * 32 * (kind == JOIN))
    text = str(token)
    assert Token.parse(f"  '{text}'\n") == token
    assert matches(token.secret, token.digest)
    assert not matches(b"another", token.digest)
    assert token.secret.hex() not in repr(token)
    for wrong in (
        text[: len(text) // 2],
        text[:-1],
        text[:-10] + ("1" if text[-10] == "0" else "0") + text[-9:],
    ):
        with pytest.raises(UserError, match="truncated"):
            Token.parse(wrong)
    with pytest.raises(UserError, match="not a Titan token"):
        Token.parse("hello")


def test_a_password_is_right_in_both_spellings_of_a_letter():
    kept = passwords.hashed("Schl\u00fcsselbund")
    assert passwords.is_right("Schlu\u0308sselbund", kept)
    assert not passwords.is_right("Schlusselbund", kept)
    assert not passwords.is_right("Schl\u00fcsselbund", "")
    assert "bund" not in kept
    with pytest.raises(UserError):
        passwords.hashed("short")


def test_a_secret_opens_with_its_key_and_name_only(tmp_path):
    ring = Keyring(tmp_path / "a")
    ring.add(new_secrets_key("k1"))
    sealed = ring.encrypt(b"hunter2", key_id="k1", name="PG_PASSWORD")
    again = Keyring(tmp_path / "a")
    assert again.decrypt(sealed, key_id="k1", name="PG_PASSWORD") == b"hunter2"
    assert (tmp_path / "a" / KEYRING).stat().st_mode & 0o077 == 0
    with pytest.raises(UserError, match="cannot be decrypted"):
        again.decrypt(sealed, key_id="k1", name="OTHER")
    other = Keyring(tmp_path / "b")
    with pytest.raises(KeyringMissing, match="no key k1"):
        other.decrypt(sealed, key_id="k1", name="PG_PASSWORD")
