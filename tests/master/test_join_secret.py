"""How masters in a StatefulSet decide to create or join a cluster, and the flags that Pods need."""

import asyncio
from pathlib import Path

import msgspec
import pytest
import yaml

import titan
from titan.errors import Unavailable, UserError
from titan.fsm.state.security import JoinToken, Trust
from titan.limits import JOIN_SECRET_TOKEN_MS
from titan.master.duties.join_secret import decide, is_current, resolve
from titan.master.peers.identity import IDENTITY_FILE
from titan.master.process.config import MasterConfig
from titan.security.tokens import JOIN, Token

PEERS = ("m-0:9090", "m-1:9090", "m-2:9090")


def master(number, data=Path("/nonexistent")):
    return MasterConfig(data_dir=data, listen=PEERS[number], peers=PEERS, join_secret="join")


def test_only_the_first_master_of_a_new_release_creates_a_cluster():
    master(0).check()
    assert decide(master(0), token="", has_peer=False).founders == PEERS[:1]
    with pytest.raises(Unavailable, match="no join token yet"):
        decide(master(1), token="", has_peer=False)


@pytest.mark.parametrize(("token", "has_peer"), [("t", False), ("", True)])
def test_the_first_master_waits_if_there_is_any_sign_of_a_cluster(token, has_peer):
    with pytest.raises(Unavailable):
        decide(master(0), token=token, has_peer=has_peer)


def test_a_master_without_data_joins_the_others():
    config = decide(master(0), token="t", has_peer=True)
    assert (config.founders, config.join, config.token) == ((), PEERS[1:], "t")


async def test_a_master_with_data_starts_without_kubernetes(tmp_path, monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(UserError, match="Kubernetes"):
        await resolve(master(1, tmp_path), stop=asyncio.Event())
    (tmp_path / IDENTITY_FILE).touch()
    config = await resolve(master(1, tmp_path), stop=asyncio.Event())
    assert (config.peers, config.join, config.uses_tls) == ((), (), True)


def test_a_token_is_replaced_when_it_ages_is_revoked_or_names_an_old_authority():
    token = Token.draw(JOIN, role="worker", authority="a" * 64)
    known = JoinToken(role="worker", digest=token.digest, expires_ms=JOIN_SECRET_TOKEN_MS, uses=0)
    trust = Trust(issuer=token.authority, tokens={token.id: known})

    def check(text=str(token), role="worker", now_ms=0, **changes):
        changed = msgspec.structs.replace(trust, **changes)
        return is_current(text, role=role, trust=changed, now_ms=now_ms)

    assert check()
    assert not check(now_ms=JOIN_SECRET_TOKEN_MS // 2)
    assert not check(tokens={})
    assert not check(issuer="b" * 64)
    assert not check(role="master")
    assert not check(text="")


def test_binding_beyond_loopback_turns_security_on(tmp_path):
    config = MasterConfig(data_dir=tmp_path, bind="::")
    assert config.uses_tls
    assert config.bound(config.listen) == "[::]:9090"
    assert not MasterConfig(data_dir=tmp_path, bind="127.0.0.2").uses_tls


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"join_secret": "join", "insecure": True}, "cannot be combined"),
        ({"tls_names": ("titan.example",)}, "requires a secure cluster"),
        ({"tls": True, "tls_names": ("https://titan.example",)}, "not a host name"),
        ({"bind": "0.0.0.0:9090"}, "not a host name"),
    ],
)
def test_settings_that_cannot_work_are_refused(tmp_path, settings, message):
    with pytest.raises(UserError, match=message):
        MasterConfig(data_dir=tmp_path, **settings).check()


def test_the_chart_installs_this_version():
    chart = yaml.safe_load((Path(__file__).parents[2] / "deploy/helm/titan/Chart.yaml").read_text())
    assert chart["appVersion"] == titan.__version__
