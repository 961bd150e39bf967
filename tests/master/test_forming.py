"""Whether a node creates its cluster, joins it or waits, and what an existing master keeps."""

import asyncio
import dataclasses
import datetime

import pytest

from titan.errors import ConnectionLost, Unavailable, UserError
from titan.files.data_folders import CREDENTIALS, NODE_WORKER
from titan.master.membership.forming import decide, resolve
from titan.master.peers.identity import IDENTITY_FILE
from titan.master.process.config import MasterConfig
from titan.security import certificates
from titan.security.tokens import JOIN, OFFLINE, Token, proof_of
from titan.wire.messages import Roots

PEERS = ("a:9090", "b:9090", "c:9090")
NOW_MS = 10**12
OWN, OTHER = (
    certificates.Authority.found(name, now=datetime.datetime.now(datetime.UTC)).certificate
    for name in ("own", "other")
)
AUTHORITY = certificates.digest_of(OWN)
EARLY = Token.draw(JOIN, role="master", authority=OFFLINE)
PRINTED = dataclasses.replace(EARLY, authority=AUTHORITY)
PROOF = proof_of(AUTHORITY, token_digest=EARLY.digest)
DOWN = ConnectionLost("refused")
UP = Roots(certificates=OWN, now_ms=NOW_MS, proof=PROOF)


def node(folder, *, listen="a:9090", token=None, **settings):
    return MasterConfig(
        data_dir=folder, listen=listen, peers=PEERS, token=str(token or ""), **settings
    )


def outcome(folder, *, listen, token, answer):
    config = node(folder, listen=listen, token=token)
    answers = dict(zip(config.others, (answer, DOWN), strict=True))
    try:
        decided = decide(config, token=token, answers=answers, now_ms=NOW_MS)
    except Unavailable as cause:
        return f"waits: {cause}"
    if decided.join:
        assert (decided.join, decided.token) == (config.others[:1], str(PRINTED))
        return "joins"
    assert (decided.founders, decided.offline_token) == ((listen,), config.token)
    return "creates"


@pytest.mark.parametrize("listen", PEERS)
@pytest.mark.parametrize("token", [None, EARLY, PRINTED], ids=["none", "offline", "printed"])
@pytest.mark.parametrize("answer", [DOWN, UP], ids=["down", "up"])
def test_only_a_first_peer_that_finds_no_cluster_creates_one(tmp_path, listen, token, answer):
    creates = listen == PEERS[0] and answer is DOWN and token is not PRINTED
    expected = "creates" if creates else "joins" if token and answer is UP else "waits"
    assert outcome(tmp_path, listen=listen, token=token, answer=answer).startswith(expected)


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        (Roots(certificates=OTHER, now_ms=NOW_MS, proof=PROOF), "does not know this token"),
        (Roots(certificates=OWN, now_ms=NOW_MS), "does not know this token"),
        (Roots(certificates=OWN, now_ms=NOW_MS - 3_600_000, proof=PROOF), "60 minutes ahead of"),
    ],
    ids=["copied proof", "no proof", "clock"],
)
def test_a_token_goes_only_to_its_own_cluster_with_the_same_time(tmp_path, answer, cause):
    assert cause in outcome(tmp_path, listen=PEERS[1], token=EARLY, answer=answer)


async def test_an_existing_master_gets_neither_a_worker_nor_a_new_authority(tmp_path):
    (tmp_path / IDENTITY_FILE).touch()
    with pytest.raises(UserError, match="without TLS"):
        await resolve(node(tmp_path), stop=asyncio.Event(), say=print)
    (tmp_path / CREDENTIALS).mkdir()
    resumed = await resolve(node(tmp_path, token=EARLY), stop=asyncio.Event(), say=print)
    assert (resumed.token, resumed.offline_token, resumed.join) == ("", "", ())
    assert not (tmp_path / NODE_WORKER).exists()


def test_only_the_name_of_a_secure_node_stands_for_all_interfaces(tmp_path):
    addresses = ("a:1", "10.0.0.1:1", "localhost:1")
    assert [*map(node(tmp_path).bound, addresses)] == ["*:1", *addresses[1:]]
    assert node(tmp_path, insecure=True).bound("a:1") == "a:1"
