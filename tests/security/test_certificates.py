"""Certificates name one role and one id, and nobody can ask for more than the authority grants."""

import asyncio
import datetime
import ssl

import pytest

from titan.errors import AccessDenied, UserError
from titan.security import certificates as c
from titan.security.credentials import Credentials

NOW = datetime.datetime.now(datetime.UTC)
HOUR = datetime.timedelta(hours=1)


@pytest.fixture(scope="module")
def authority():
    return c.Authority.found("titan test", now=NOW)


def issued(authority, holder, *, hosts=("127.0.0.1", "localhost"), valid=HOUR, now=NOW):
    key = c.new_key()
    return key, authority.issue(c.request_for(key), holder, hosts=hosts, now=now, valid=valid)


def handshake(tmp_path, server, client, *, host="127.0.0.1", roots):
    """Both sides of a TLS handshake in memory; the holders that each side sees."""
    contexts = []
    for number, (side, (key, certificate)) in enumerate([(True, server), (False, client)]):
        file = tmp_path / f"{number}.pem"
        file.write_bytes(certificate + c.key_pem(key))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if side else ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.load_cert_chain(file)
        context.load_verify_locations(cadata=roots.decode())
        context.verify_mode = ssl.CERT_REQUIRED
        contexts.append(context)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    one = contexts[0].wrap_bio(to_server, to_client, server_side=True)
    other = contexts[1].wrap_bio(to_client, to_server, server_hostname=host)
    done = set()
    for _ in range(10):
        for side in (other, one):
            if side not in done:
                try:
                    side.do_handshake()
                    done.add(side)
                except ssl.SSLWantReadError:
                    pass
    return tuple(c.holder_of(side.getpeercert()["subjectAltName"]) for side in (other, one))


def test_both_sides_learn_whom_they_speak_to(tmp_path, authority):
    master, worker = c.Holder("master", "m-1"), c.Holder("worker", "w/ö 1")
    seen = handshake(
        tmp_path, issued(authority, master), issued(authority, worker), roots=authority.certificate
    )
    assert seen == (master, worker)


@pytest.mark.parametrize("wrong", ["host", "expired", "foreign"])
def test_a_wrong_certificate_ends_the_handshake(tmp_path, authority, wrong):
    other = c.Authority.found("titan test", now=NOW)
    server = {
        "host": lambda: issued(authority, c.Holder("master", "m"), hosts=["10.0.0.9"]),
        "expired": lambda: issued(authority, c.Holder("master", "m"), now=NOW - 5 * HOUR),
        "foreign": lambda: issued(other, c.Holder("master", "m")),
    }[wrong]()
    client = issued(authority, c.Holder("worker", "w"))
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(tmp_path, server, client, roots=authority.certificate)


def test_a_holders_name_is_no_host_name(tmp_path, authority):
    worker = issued(authority, c.Holder("worker", "master.example"), hosts=())
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(tmp_path, worker, worker, host="master.example", roots=authority.certificate)


def test_an_authority_comes_back_from_its_files_and_signs_on(authority):
    again = c.Authority.load(certificate=authority.certificate, key=authority.key)
    _, made = issued(again, c.Holder("worker", "w"))
    assert c.is_of(made, authority.certificate)
    assert not c.is_of(made, c.Authority.found("titan test", now=NOW).certificate)
    with pytest.raises(UserError, match="does not match"):
        c.Authority.load(certificate=authority.certificate, key=c.key_pem(c.new_key()))


def test_the_root_is_known_by_its_digest_alone(authority):
    others = c.Authority.found("other", now=NOW).certificate
    digest = c.digest_of(authority.certificate)
    assert c.find_root(others + authority.certificate, digest=digest) == authority.certificate
    with pytest.raises(AccessDenied, match="another cluster"):
        c.find_root(others, digest=digest)


def test_what_is_no_request_gets_no_certificate(authority):
    with pytest.raises(UserError, match="invalid certificate signing request"):
        authority.issue(b"hello", c.Holder("worker", "w"), hosts=(), now=NOW, valid=HOUR)


def test_an_old_authority_speaks_for_its_successors_and_for_nobody_else(authority):
    second, third, foreign = (c.Authority.found(name, now=NOW) for name in "abc")
    offered = b"".join(
        [
            third.certificate,
            second.certificate,
            foreign.certificate,
            second.vouch_for(third.certificate, now=NOW),
            authority.vouch_for(second.certificate, now=NOW),
            foreign.vouch_for(foreign.certificate, now=NOW),
        ]
    )
    found = c.vouched(authority.certificate, offered)
    assert set(c.digests_of(found)) == {c.digest_of(each.certificate) for each in (second, third)}
    assert c.vouched(authority.certificate, foreign.certificate) == b""
    assert c.vouched(authority.certificate, b"") == c.vouched(authority.certificate, b"junk") == b""


async def test_renewed_files_count_at_the_next_handshake_and_spoilt_ones_do_not(
    tmp_path, authority, caplog
):
    def keep(credentials, signer):
        key = c.new_key()
        made = signer.issue(
            c.request_for(key), c.Holder("master", "m"), hosts=["127.0.0.1"], now=NOW, valid=HOUR
        )
        credentials.keep(certificate=made, key=c.key_pem(key), roots=signer.certificate)

    used, written = Credentials(tmp_path), Credentials(tmp_path)
    keep(written, authority)

    async def shown():
        server = await asyncio.start_server(lambda _, w: w.close(), "127.0.0.1", 0, ssl=used.server)
        async with server:
            port = server.sockets[0].getsockname()[1]
            _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=used.client)
            issuer = writer.get_extra_info("peercert")["issuer"][0][0][1]
            writer.close()
            return issuer

    assert await shown() == c.name_of(authority.certificate)
    other = c.Authority.found("other", now=NOW)
    keep(written, other)
    assert await shown() == c.name_of(other.certificate)
    (tmp_path / "certificate-and-key.pem").write_text("half")
    assert await shown() == c.name_of(other.certificate)
    assert "cannot be used yet" in caplog.text
