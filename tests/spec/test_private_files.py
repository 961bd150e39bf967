"""Which files stay at home, which are sealed, and what a folder that is no project sends."""

import base64
import json
import os
import subprocess

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from titan.common.user_log import warn_once
from titan.errors import LimitExceeded
from titan.exec.launch.secret_env import credential_forms
from titan.exec.warden.masking import Masker
from titan.limits import SEALED_BYTES_MAX
from titan.pipeline_file.loader import load_pipeline
from titan.pipeline_file.service_plan import fingerprints
from titan.project.bundle import bundle_files, bundle_project
from titan.project.named_files import sent_from_home
from titan.project.watch import ProjectWatch
from titan.security.sealing import key_for, seal, unseal
from titan.spec.sealed_credentials import credentials_in

KEY = "-----BEGIN RSA PRIVATE KEY-----\nabc\n"
WHOLE_KEY = "-----BEGIN PRIVATE KEY-----\n" + "MIIE" * 16 + "\n-----END PRIVATE KEY-----\n"


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


def fate(root, name):
    with bundle_project(root) as bundle:
        if name in [one.name for one in bundle.private]:
            return "sealed"
        return "sent" if name in bundle.names else "stays"


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        *((name, "x", "stays") for name in (".ssh/config", "a/.netrc", ".pypirc", ".kube/config")),
        *((name, "x", "stays") for name in (".aws/credentials", ".docker/config.json", "a.p12")),
        *((name, KEY, "stays") for name in ("id_rsa", "tls/a.key", "a.pem", "deploy_key")),
        ("service-account.json", json.dumps({"private_key": WHOLE_KEY}), "sealed"),
        *((name, WHOLE_KEY, "sealed") for name in ("old.bak", "key.txt", "tests/fixture")),
        ("old.txt", WHOLE_KEY.replace("\n", "\nProc-Type: 4,ENCRYPTED\n\n", 1), "sealed"),
        *((name, "x", "sealed") for name in (".streamlit/secrets.toml", ".my.cnf", ".flaskenv")),
        *((name, "x", "sealed") for name in (".env~", ".env-prod", ".env_local")),
        *((name, "x", "sent") for name in (".env-example", ".environment", "secrets.toml")),
        *((name, "A=1", "sealed") for name in (".env", "a/.env.local", "shop.env", ".envrc")),
        (".npmrc", "//registry/:_authToken=x", "sealed"),
        *((name, "x", "sent") for name in (".npmrc", ".env.example", "ca.pem", "slides.key")),
        *((name, KEY, "sent") for name in ("README.md", "parser.py")),
        (".env", "", "sent"),
    ],
)
def test_the_fate_of_a_file(tmp_path, stat_indexes, name, text, expected):
    assert fate(write(tmp_path, {name: text}), name) == expected


def test_a_key_that_the_user_asks_for_is_sealed(tmp_path, stat_indexes):
    files = {"tracked.pem": KEY, "listed.pem": KEY, "named.pem": KEY, ".titanignore": "!listed.pem"}
    write(tmp_path, files)
    for words in (["init", "-q"], ["add", "tracked.pem"]):
        subprocess.run(["git", *words], cwd=tmp_path, check=True)
    assert [fate(tmp_path, name) for name in files] == ["sealed", "sealed", "stays", "sent"]
    with bundle_files({"named.pem": tmp_path / "named.pem"}) as bundle:
        assert [one.name for one in bundle.private] == ["named.pem"]


@pytest.mark.parametrize(
    ("name", "more", "expected"),
    [
        (".env", {}, "sealed"),
        ("app/.env", {}, "sealed"),
        (".env", {".titanignore": ".env"}, "stays"),
        (".env", {".env": "x" * (SEALED_BYTES_MAX + 1)}, "stays"),
        (".env.production", {}, "stays"),
        ("old/.env", {}, "stays"),
    ],
)
def test_the_fate_of_settings_that_git_ignores(tmp_path, stat_indexes, name, more, expected):
    write(tmp_path, {".gitignore": ".env*\nold/", name: "A=1", **more})
    assert fate(tmp_path, name) == expected


def test_a_new_ignored_env_file_changes_a_watched_project(tmp_path, stat_indexes):
    watch = ProjectWatch(write(tmp_path, {".gitignore": ".env"}))
    for text in ("A=1", "A=22"):
        watch.begin()
        bundle_project(tmp_path, watch=watch).close()
        write(tmp_path, {".env": text})
        assert watch.change()


def test_credentials_are_named_once(tmp_path, stat_indexes, caplog):
    def names(name):
        warn_once.cache_clear()  # as in a new process
        caplog.clear()
        bundle_project(write(tmp_path / "project", {name: KEY})).close()
        return name in caplog.text

    assert [names(one) for one in ("a.pem", "a.pem", "b.pem")] == [True, False, True]


def test_a_large_project_has_only_its_likeliest_files_searched(tmp_path, stat_indexes, monkeypatch):
    monkeypatch.setattr("titan.project.private_files._SEARCHED_FILES_MAX", 2)
    files = dict.fromkeys(("a/b/key.txt", "a/data.txt", "top.txt"), WHOLE_KEY)
    assert [fate(write(tmp_path, files), name) for name in files] == ["sealed", "sent", "sealed"]


def test_a_key_is_sealed_in_each_standard_encoding(tmp_path, stat_indexes):
    files = {}
    for number, key in enumerate(
        (rsa.generate_private_key(65537, 2048), ec.generate_private_key(ec.SECP256R1()))
    ):
        for form in (PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL):
            der, pem = (
                key.private_bytes(it, form, NoEncryption()) for it in (Encoding.DER, Encoding.PEM)
            )
            files[f"{number}-{form}.der"] = der
            files[f"{number}-{form}.yaml"] = b"client-key-data: " + base64.b64encode(pem)
    short = ed25519.Ed25519PrivateKey.generate()
    files["short.der"] = short.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    files["jwk.json"] = b'{"kty": "OKP", "x": "%b", "d": "%b"}' % (b"x" * 43, b"d" * 43)
    der, pem = (
        key.public_key().public_bytes(it, PublicFormat.SubjectPublicKeyInfo)
        for it in (Encoding.DER, Encoding.PEM)
    )
    public = {
        "public.der": der,
        "public.yaml": base64.b64encode(pem),
        "public.json": b'{"kty": "OKP", "x": "%b"}' % (b"x" * 43),
    }
    for name, content in (files | public).items():
        (tmp_path / name).write_bytes(content)
    with bundle_project(tmp_path) as bundle:
        assert {one.name for one in bundle.private} == files.keys()


def test_ten_credentials_are_all_named(tmp_path, stat_indexes, caplog):
    files = {f"{number}.pem": KEY for number in range(10)}
    bundle_project(write(tmp_path / "project", files)).close()
    assert [name for name in files if name not in caplog.text] == []


@pytest.mark.parametrize(
    ("umask", "folder", "script", "expected"),
    [
        (0o022, 0o755, 0o644, {"token.json"}),
        (0o022, 0o700, 0o644, {"token.json"}),
        (0o022, 0o755, 0o600, {"token.json", "main.py"}),
        (0o022, 0o700, 0o600, set()),
        (0o077, 0o700, 0o600, set()),
        (0o077, 0o700, 0o644, set()),
    ],
)
def test_a_file_that_only_its_owner_may_read_is_sealed_unless_that_is_the_default(
    tmp_path, stat_indexes, *, umask, folder, script, expected
):
    root = write(tmp_path / "project", {"token.json": "{}", "main.py": "pass", ".env": "A=1"})
    for name, mode in {"token.json": 0o600, ".env": 0o600, "main.py": script, ".": folder}.items():
        (root / name).chmod(mode)
    before = os.umask(umask)
    try:
        with bundle_project(root) as bundle:
            assert {one.name for one in bundle.private} == {".env", *expected}
    finally:
        os.umask(before)


def test_a_job_seals_again_what_was_sealed_for_it(tmp_path, stat_indexes, monkeypatch):
    monkeypatch.setenv("TITAN_ATTEMPT", "1")
    write(tmp_path, {"token.json": "{}", "model.bin": "x", ".titan/sealed": "token.json"})
    (tmp_path / "model.bin").chmod(0o600)
    assert [fate(tmp_path, name) for name in ("token.json", "model.bin")] == ["sealed", "sent"]


@pytest.mark.parametrize(("name", "mode"), [(".env", 0o644), ("a.env", 0o644), ("db", 0o600)])
def test_a_private_file_that_is_too_large_to_seal_is_refused(tmp_path, name, mode):
    write(tmp_path, {name: "x" * (SEALED_BYTES_MAX + 1), "main.py": "pass"})
    (tmp_path / name).chmod(mode)
    with pytest.raises(LimitExceeded, match=f"together: {name}"):
        bundle_project(tmp_path)


def test_large_binary_data_may_end_in_env(tmp_path, stat_indexes):
    assert fate(write(tmp_path, {"sky.env": "\0" * (SEALED_BYTES_MAX + 1)}), "sky.env") == "sent"


TOKEN = "a1B2" * 6


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("DEBUG=1\nPORT=8000\nENV=production\nSITE=https://shop.example:8443/a@b", set()),
        ("MODEL=meta/Model-3.1-8B-Instruct\nSORT_KEY=created_at\nTOKENIZER=bert-base", set()),
        ("DB_HOST=db.internal\nKEYCLOAK_HOST=login.shop.example\nBYPASS_HOSTS=localhost", set()),
        ("POSTGRES_PASSWORD=postgres\nMAIL_PASSWORD=null\nPG=pg://shopper:shopper@db", set()),
        ("export DB_PASS=hunter2 # old\nURL=pg://u:${DB_PASS}@db", {"hunter2"}),
        ("A_SECRET='two words'\nAPP_KEY=sixteen-characters", {"two words", "sixteen-characters"}),
        ("PG=redis://:pass%2Fword@db", {"pass%2Fword", "pass/word"}),
        ("db:\n  password: hunter2\n  host: localhost", {"hunter2"}),
        ('{"a": {"access_token": "one\\"two", "type": "Bearer"}}', {'one"two', 'one\\"two'}),
        (f"ODD=sk-{TOKEN}\nHOOK=https://chat.example/{TOKEN}", {f"sk-{TOKEN}", TOKEN}),
    ],
)
def test_credentials_are_told_from_settings(text, expected):
    assert set(credentials_in({}, [text])) == expected


def test_too_many_private_bytes_are_refused(tmp_path):
    text = "x" * (SEALED_BYTES_MAX // 2 + 1)
    with pytest.raises(LimitExceeded, match="private files"):
        bundle_project(write(tmp_path, {"a.env": text, "b.env": text}))


@pytest.mark.parametrize("content", [b"", b"a", b"\x80\0", bytes(31), bytes(32)])
def test_only_the_key_of_its_namespace_opens_a_content(content):
    red, blue = (key_for(name, root=bytes(32)) for name in ("red", "blue"))
    assert unseal(seal(content, key=red), keys=[blue, red]) == content
    with pytest.raises(ValueError, match="another namespace"):
        unseal(seal(content, key=red), keys=[blue])


def test_the_fingerprint_of_a_service_does_not_depend_on_a_private_file_in_clear(tmp_path):
    def printed(text, *, sealed):
        write(tmp_path, {".env": text, "p.yaml": "jobs: [{id: a, type: service, command: x}]"})
        loaded = load_pipeline(tmp_path / "p.yaml")
        contents = dict.fromkeys(loaded.private_contents(), sealed)
        return fingerprints(loaded, parameters={}, secrets_set_ms={}, sealed=contents)

    first = printed("A=1", sealed=b"1")
    assert first == printed("A=2", sealed=b"1")
    assert first != printed("A=2", sealed=b"2")


@pytest.mark.parametrize(
    ("project", "more"), [("", set()), ("project: true", {"tax.txt", "p.yaml"})]
)
def test_a_pipeline_in_a_home_sends_the_files_that_it_names(
    tmp_path, monkeypatch, stat_indexes, project, more
):
    text = f"""{project}
jobs:
- {{id: a, file: a.py}}
- {{id: b, command: cat data.csv .netrc}}
- {{id: c, foreach: "${{{{ glob('in/*.txt') }}}}", command: 'true'}}
"""
    named = {"a.py": "import lib.b", "lib/b.py": "from . import c", "lib/c.py": "", "data.csv": ""}
    named |= {"in/1.txt": "", ".env": "A=1"}
    home = write(tmp_path / "home", named | {"p.yaml": text, "tax.txt": "", ".netrc": "x"})
    monkeypatch.setenv("HOME", str(home))
    with load_pipeline(home / "p.yaml").pack() as bundle:
        assert bundle.names == set(named) | more


@pytest.mark.parametrize(("ignored", "settings"), [("", {".env"}), (".env", set())])
def test_a_script_in_a_home_gets_its_env_file_and_one_warning(
    tmp_path, monkeypatch, caplog, ignored, settings
):
    home = write(tmp_path, {"s.py": "", ".env": "A=1", ".titanignore": ignored})
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("XDG_CACHE_HOME", str(home / ".cache"))
    for _ in range(2):
        warn_once.cache_clear()  # as in a new process
        assert sent_from_home(home, ["s.py"]) == {"s.py", *settings}
    assert caplog.text.count("[partial_project]") == 1


@pytest.mark.parametrize(
    "name",
    [
        *("DB_PASSWORD_PROD", "DB_PASSWORD2", "PGPASSWORD", "passwordProd", "DB_PASS_2", "DB_PW2"),
        *("TOKEN_OF_BOT", "API_KEY_OLD", "API_KEYS", "SECRETS", "STRIPE_KEY_LIVE", "dbPassProd"),
        *("DBPASS", "SMTPPASS", "MYSQLPWD"),
    ],
)
def test_a_telling_word_counts_anywhere_in_a_name(name):
    value = "Purpl3-Elk-Purpl3"
    assert credentials_in({name: value}, ()) == credentials_in({}, [f"{name}={value}"]) == (value,)


@pytest.mark.parametrize(
    ("value", "password"),
    [
        ("host=db.internal port=543210 user=report password={} dbname=docs", "Wint3r-Fox"),
        ("host=db.internal password={} dbname=docs", "Win&t3r;Fox"),
        ("shop:{}@tcp(db:3306)/shop", "Gopher-Pw1"),
        ("host=db.internal password = '{}' dbname=docs", "Wint3r Fox"),
        ("host=db.internal password={}", "Wint3r-Fox"),
        ("Server=db.internal;Password={};Database=docs", "Wint3r Fox"),
        ("Server=db.internal;PWD={{{}}};Database=docs", "Wint3r-Fox"),
        ("db.internal:6380,password={},ssl=True", "Wint3r-Fox"),
        ("jdbc:postgresql://db.internal/docs?password={}&ssl=true", "Wint3r-Fox"),
    ],
)
def test_the_password_in_a_connection_string_is_a_credential(value, password):
    value = value.format(password)
    for found in (credentials_in({"DSN": value}, ()), credentials_in({}, [f'DSN="{value}"'])):
        assert password in found
        assert not any("db.internal" in one or "543210" in one for one in found)


def test_a_credential_that_a_message_shortens_is_masked():
    masker = Masker(list(credential_forms(("Sommer2026", "correct-horse-battery-9"))))
    shown = masker.feed(b"{'url': 'shop:Sommer20...orrect-horse-battery-9'} or ...rse-battery-9\n")
    assert (b"Sommer" in shown, b"battery" in shown, b"shop:" in shown) == (False, False, True)
