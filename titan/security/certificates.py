"""Certificates: the cluster's own authority (CA), requests, and what a certificate says of its holder.

Each certificate names one role and one id in a URI, `titan://worker/w-…`, and the addresses at which its
holder may be dialled. Keys are drawn where they are used: only requests travel.
"""

from __future__ import annotations

import datetime
import ipaddress
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from titan.errors import AccessDenied, UserError
from titan.limits import AUTHORITY_DAYS
from titan.spec.worker_policy import WorkerPolicy, worker_policy
from titan.wire.distrust import distrust

LEEWAY: Final = datetime.timedelta(
    minutes=10
)  # clocks of machines that join may be a little behind
ANY_MASTER: Final = "masters.titan.internal"  # a name of each, for proxies before several of them
_SCHEME: Final = "titan"


@dataclass(frozen=True, slots=True)
class Holder:
    """Whom a certificate stands for. `role`: master, worker or client."""

    role: str
    id: str
    since: int = 0  # of a person: a later one of that name is somebody else
    session: int = 0  # the log index of a password login: it ends with the user's sessions
    policy: WorkerPolicy | None = None  # of a worker, from its join token
    node: str = ""  # the master that has logged this person in: the login ends with its removal

    @property
    def uri(self) -> str:
        """As it stands in the certificate."""
        policy = self.policy or WorkerPolicy()
        fields = {
            "since": self.since,
            "session": self.session,
            "node": self.node,
            "namespaces": ",".join(policy.namespaces),
            "isolation": "required" if policy.requires_isolation else "",
        }
        query = urlencode({name: value for name, value in fields.items() if value}, safe=",")
        return f"{_SCHEME}://{self.role}/{quote(self.id, safe='')}?{query}".removesuffix("?")


class Authority:
    """A certificate authority with its private key."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key

    @classmethod
    def found(cls, name: str, *, now: datetime.datetime) -> Authority:
        """A new authority, for a new cluster or a rotation."""
        key = ec.generate_private_key(ec.SECP256R1())
        own = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest.hex()[:12]
        # One name, one key: of two authorities of a cluster each can be told apart by its name.
        subject = x509.Name(
            [x509.NameAttribute(NameOID.COMMON_NAME, f"{_truncated(name, 50)} {own}")]
        )
        certificate = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(subject)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - LEEWAY)
            .not_valid_after(now + datetime.timedelta(days=AUTHORITY_DAYS))
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(
                x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False
            )
            .add_extension(_usage(signs_certificates=True), critical=True)
            .sign(key, hashes.SHA256())
        )
        return cls(certificate, key)

    @classmethod
    def load(cls, *, certificate: bytes, key: bytes) -> Authority:
        """From PEM. Raises `UserError` when the two do not belong together."""
        found = x509.load_pem_x509_certificate(certificate)
        private = serialization.load_pem_private_key(key, password=None)
        if not isinstance(private, ec.EllipticCurvePrivateKey) or (
            private.public_key() != found.public_key()
        ):
            raise UserError("the CA key does not match the CA certificate")
        return cls(found, private)

    @property
    def certificate(self) -> bytes:
        """Its certificate, as PEM: what others trust."""
        return self._certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key(self) -> bytes:
        """Its private key, as PEM: for the key ring alone."""
        return key_pem(self._key)

    def vouch_for(self, successor: bytes, *, now: datetime.datetime) -> bytes:
        """The successor's name and key, signed by this authority: whoever trusts it believes `vouched`."""
        other = x509.load_pem_x509_certificate(successor)
        made = (
            x509.CertificateBuilder()
            .subject_name(other.subject)
            .issuer_name(self._certificate.subject)
            .public_key(other.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - LEEWAY)
            .not_valid_after(self._certificate.not_valid_after_utc)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .sign(self._key, hashes.SHA256())
        )
        return made.public_bytes(serialization.Encoding.PEM)

    def issue(
        self,
        request: bytes,
        holder: Holder,
        *,
        hosts: Iterable[str],
        now: datetime.datetime,
        valid: datetime.timedelta,
    ) -> bytes:
        """A certificate for the key of `request`. What else the request asks for does not count.

        Raises `UserError` when it is no request, or not signed by the key that it names.
        """
        try:
            asked = x509.load_pem_x509_csr(request)
        except ValueError:
            raise UserError("invalid certificate signing request") from None
        if not asked.is_signature_valid:
            raise UserError("the certificate signing request is not signed by its own key")
        names = [x509.UniformResourceIdentifier(holder.uri), *_names(hosts)]
        if not any(isinstance(one, x509.DNSName) for one in names):
            names.append(x509.DNSName("titan.invalid"))  # or clients take the common name for one
        subject = x509.Name(
            [x509.NameAttribute(NameOID.COMMON_NAME, _truncated(holder.id, 64) or holder.role)]
        )
        authority_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        made = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._certificate.subject)
            .public_key(asked.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - LEEWAY)
            .not_valid_after(min(now + valid, self._certificate.not_valid_after_utc))
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(authority_id, critical=False)
            .add_extension(_usage(signs_certificates=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage(
                    [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
                ),
                critical=False,
            )
            .sign(self._key, hashes.SHA256())
        )
        return made.public_bytes(serialization.Encoding.PEM)


def new_key() -> ec.EllipticCurvePrivateKey:
    """A private key for one process."""
    return ec.generate_private_key(ec.SECP256R1())


def key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    """A private key as PEM, unencrypted: files that hold it are for their owner alone."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


def request_for(key: ec.EllipticCurvePrivateKey) -> bytes:
    """A request for a certificate. The authority decides what the certificate will say."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, _SCHEME)])
    made = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    return made.public_bytes(serialization.Encoding.PEM)


def holder_of(names: Iterable[tuple[str, str]]) -> Holder:
    """Whom a checked certificate stands for; `names` is `getpeercert()["subjectAltName"]`.

    Raises `AccessDenied` for a certificate that is not one of a Titan cluster.
    """
    for kind, value in names:
        if kind == "URI" and (parts := urlsplit(value)).scheme == _SCHEME:
            query = dict(parse_qsl(parts.query))
            since, session = query.get("since", ""), query.get("session", "")
            return Holder(
                role=parts.netloc,
                id=unquote(parts.path.removeprefix("/")),
                since=int(since) if since.isdecimal() else 0,
                session=int(session) if session.isdecimal() else 0,
                node=query.get("node", ""),
                policy=worker_policy(
                    query.get("namespaces", ()), requires_isolation="isolation" in query
                ),
            )
    raise AccessDenied(
        "the certificate contains no Titan role",
        hint="external certificates need a subject alternative name such as the URI titan://worker/NAME",
    )


def holder_in(certificate: bytes) -> Holder:
    """Whom a certificate (PEM) stands for, checked or not. Raises `AccessDenied`."""
    found = x509.load_pem_x509_certificate(certificate)
    names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    return holder_of([("URI", uri) for uri in uris])


def split(certificates: bytes) -> list[bytes]:
    """Each of several certificates, as PEM."""
    found = x509.load_pem_x509_certificates(certificates)
    return [one.public_bytes(serialization.Encoding.PEM) for one in found]


def digest_of(certificate: bytes) -> str:
    """What a join token carries of the authority: the SHA-256 of its certificate, in hex."""
    return x509.load_pem_x509_certificate(certificate).fingerprint(hashes.SHA256()).hex()


def digests_of(roots: bytes) -> tuple[str, ...]:
    """The digest of each authority."""
    found = _all_in(roots)
    return tuple(one.fingerprint(hashes.SHA256()).hex() for one in found)


def find_root(roots: bytes, *, digest: str) -> bytes:
    """The certificate among `roots` (PEM) with that digest. Raises `AccessDenied`."""
    for one in _all_in(roots):
        if one.fingerprint(hashes.SHA256()).hex() == digest:
            return one.public_bytes(serialization.Encoding.PEM)
    raise distrust("token_of_other_cluster")


def vouched(known: bytes, offered: bytes) -> bytes:
    """Those among `offered` (PEM, with vouchers) for whom an authority in `known` speaks, or one that it
    speaks for; b"" when there is none that is new."""
    trusted = _all_in(known)
    others = _all_in(offered)
    found: list[x509.Certificate] = []
    for _ in others:  # a successor may have one itself
        speakers = [*trusted, *found]
        keys = [one.public_key() for one in others if any(_signed(one, by) for by in speakers)]
        found += [
            one
            for one in others
            if one not in speakers and _signed(one, one) and one.public_key() in keys
        ]
    return b"".join(one.public_bytes(serialization.Encoding.PEM) for one in found)


def name_of(authority: bytes) -> str:
    """What the certificates that it has signed call it."""
    return _common_name(x509.load_pem_x509_certificate(authority).subject)


def issuer_of(certificate: bytes) -> str:
    """What a certificate calls the authority that has signed it."""
    return _common_name(x509.load_pem_x509_certificate(certificate).issuer)


def _all_in(pem: bytes) -> list[x509.Certificate]:
    """Whoever sends them is not known yet, so what is no certificate counts as none."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        return []


def _truncated(name: str, size_bytes: int) -> str:
    """The limit of a common name is in bytes. The full identity is in the certificate's URI."""
    return name.encode()[:size_bytes].decode(errors="ignore")


def _common_name(name: x509.Name) -> str:
    return str(next(iter(name.get_attributes_for_oid(NameOID.COMMON_NAME))).value)


def validity(certificate: bytes) -> tuple[datetime.datetime, datetime.datetime]:
    """From when to when it counts."""
    found = x509.load_pem_x509_certificate(certificate)
    return found.not_valid_before_utc, found.not_valid_after_utc


def ends_ms(certificate: bytes) -> int:
    """When it counts no more."""
    return int(validity(certificate)[1].timestamp() * 1000)


def is_of(certificate: bytes, roots: bytes) -> bool:
    """Whether one of `roots` has signed it."""
    mine = x509.load_pem_x509_certificate(certificate)
    return any(_signed(mine, root) for root in _all_in(roots))


def _signed(certificate: x509.Certificate, by: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(by)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def _names(hosts: Iterable[str]) -> Sequence[x509.GeneralName]:
    found: list[x509.GeneralName] = []
    for host in dict.fromkeys(hosts):
        try:
            found.append(x509.IPAddress(ipaddress.ip_address(host)))
        except ValueError:
            found.append(x509.DNSName(host.encode("idna").decode()))
    return found


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )
