"""Makes chains of certificates with the oddities that real CAs and install scripts produce, and with real faults.

A variant is a function that changes a Plan. Several variants can be applied to one plan.
"""

from __future__ import annotations

import dataclasses
import datetime
import functools
import ipaddress
import pathlib
from collections.abc import Callable
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

USAGES = ["digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement"]
USAGES += ["key_cert_sign", "crl_sign", "encipher_only", "decipher_only"]
HOSTS = [x509.IPAddress(ipaddress.ip_address("127.0.0.1")), x509.DNSName("store.test")]
NETSCAPE_TYPE = x509.ObjectIdentifier("2.16.840.1.113730.1.1")


def new_key() -> Any:
    return ec.generate_private_key(ec.SECP256R1())


@functools.cache
def rsa_key(bits: int, _use: str) -> Any:
    """These keys are slow to make, so plans share one for each use."""
    return rsa.generate_private_key(65537, bits)


def key_usage(*names: str) -> x509.KeyUsage:
    return x509.KeyUsage(**{name: name in names for name in USAGES})


@dataclasses.dataclass
class Link:
    """What one certificate will say. Extensions have a short name, so that a variant can replace or remove one."""

    name: str
    extensions: dict[str, tuple[x509.ExtensionType, bool]]
    key: Any = dataclasses.field(default_factory=new_key)
    days: tuple[int, int] = (-2, 9)
    serial: int = dataclasses.field(default_factory=x509.random_serial_number)
    authority_id: str = "key"  # or "serial", "wrong" or "none"

    def set(self, short_name: str, extension: x509.ExtensionType, critical: bool = False) -> None:
        self.extensions[short_name] = extension, critical

    def sign(self, issuer: Link, above_issuer: Link) -> bytes:
        def name_of(link: Link) -> x509.Name:
            return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, link.name)])

        start, end = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days) for days in self.days)
        builder = x509.CertificateBuilder(
            name_of(issuer), name_of(self), self.key.public_key(), self.serial, start, end
        )
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(self.key.public_key()), False)
        key_id = x509.SubjectKeyIdentifier.from_public_key(issuer.key.public_key()).digest
        ids = {
            "key": x509.AuthorityKeyIdentifier(key_id, None, None),
            "serial": x509.AuthorityKeyIdentifier(key_id, [x509.DirectoryName(name_of(above_issuer))], issuer.serial),
            "wrong": x509.AuthorityKeyIdentifier(bytes(20), None, None),
        }
        if self.authority_id in ids:
            builder = builder.add_extension(ids[self.authority_id], False)
        for extension, critical in self.extensions.values():
            builder = builder.add_extension(extension, critical)
        return builder.sign(issuer.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def authority(name: str) -> Link:
    extensions = {"ca": (x509.BasicConstraints(True, None), True), "usage": (key_usage("key_cert_sign"), True)}
    return Link(name, dict(extensions))


class Plan:
    """`links` go from the root to the leaf. `trust` turns the root into the content of the CA file."""

    def __init__(self, name: str, intermediates: int = 0) -> None:
        self.leaf = Link(f"leaf {name}", {"hosts": (x509.SubjectAlternativeName(HOSTS), False)})
        self.leaf.set(
            "purposes", x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        )
        self.root = authority(f"root {name}")
        self.links = [self.root, *(authority(f"middle {i} {name}") for i in range(intermediates)), self.leaf]
        self.issuer = self.links[-2]
        self.trust: Callable[[Link], list[Link]] = lambda root: [root]
        self.sends_root = False

    def write(self, folder: pathlib.Path) -> None:
        """Writes ca.crt, chain.crt and key.pem."""
        links = self.links
        chain = [link.sign(links[max(i - 1, 0)], links[max(i - 2, 0)]) for i, link in enumerate(links)]
        folder.mkdir()
        (folder / "chain.crt").write_bytes(b"".join(reversed(chain if self.sends_root else chain[1:])))
        (folder / "ca.crt").write_bytes(b"".join(link.sign(link, link) for link in self.trust(self.root)))
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        (folder / "key.pem").write_bytes(self.leaf.key.private_bytes(*form))


def copy_of(link: Link, **changes: Any) -> Link:
    return dataclasses.replace(link, serial=x509.random_serial_number(), **changes)


def only_enciphers(plan: Plan) -> None:
    plan.leaf.key = rsa_key(2048, "leaf")
    plan.leaf.set("usage", key_usage("key_encipherment", "data_encipherment"))


def only_commits(plan: Plan) -> None:
    plan.leaf.set("usage", key_usage("content_commitment"), critical=True)


def has_subject_of_its_ca(plan: Plan) -> None:
    plan.leaf.name, plan.leaf.authority_id = plan.issuer.name, "none"


def has_two_cas_of_one_name(plan: Plan) -> None:
    plan.links[1].authority_id, earlier = "none", plan.trust
    plan.trust = lambda root: [copy_of(root, key=new_key()), *earlier(root), copy_of(root, key=new_key())]


def has_renewed_ca(plan: Plan) -> None:
    plan.links[1].authority_id = "serial"
    plan.trust = lambda root: [copy_of(root, days=(-20, -10)), copy_of(root)]


def constrain(plan: Plan, domain: str) -> None:
    names = [x509.DNSName(domain), x509.IPAddress(ipaddress.ip_network("127.0.0.0/8"))]
    plan.issuer.set("names", x509.NameConstraints(names, None), critical=True)


def has_too_many_intermediates(plan: Plan) -> None:
    plan.root.set("ca", x509.BasicConstraints(True, 0), critical=True)
    plan.links.insert(1, authority(f"surplus of {plan.root.name}"))


def has_long_exponent(plan: Plan) -> None:
    key = rsa_key(2048, "CA").private_numbers()
    e = 2**127 - 1  # It is a prime, so it has an inverse.
    d = pow(e, -1, (key.p - 1) * (key.q - 1))
    public = rsa.RSAPublicNumbers(e, key.p * key.q)
    plan.issuer.key = rsa.RSAPrivateNumbers(
        key.p, key.q, d, d % (key.p - 1), d % (key.q - 1), key.iqmp, public
    ).private_key()


def set_purposes(link: Link, *purposes: x509.ObjectIdentifier) -> None:
    link.set("purposes", x509.ExtendedKeyUsage(purposes))


Variant = Callable[[Plan], object]

# etcd accepts each of these.
ODDITIES: dict[str, Variant] = {
    "only enciphers": only_enciphers,
    "only commits": only_commits,
    "subject of its CA": has_subject_of_its_ca,
    "two CAs of one name": has_two_cas_of_one_name,
    "renewed CA": has_renewed_ca,
    "wrong key id": lambda plan: setattr(plan.leaf, "authority_id", "wrong"),
    "sends the root": lambda plan: setattr(plan, "sends_root", True),
    "any purpose": lambda plan: set_purposes(plan.leaf, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE),
    "CA for any purpose": lambda plan: set_purposes(plan.issuer, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE),
    "no purposes": lambda plan: plan.leaf.extensions.pop("purposes", None),
    "type for mail": lambda plan: plan.leaf.set("type", x509.UnrecognizedExtension(NETSCAPE_TYPE, b"\x03\x02\x05\x20")),
    "leaf is a CA": lambda plan: plan.leaf.set("ca", x509.BasicConstraints(True, None)),
    "CA without usages": lambda plan: plan.issuer.extensions.pop("usage", None),
    "permitted names": lambda plan: constrain(plan, "test"),
}

# OpenSSL accepts each of these, and so did release 0.1.0. etcd does not.
OPENSSL_ODDITIES: dict[str, Variant] = {
    "root without constraints": lambda plan: plan.root.extensions.pop("ca", None),
}

# The values have the words that must explain the refusal.
FAULTS: dict[str, tuple[Variant, str]] = {
    "expired": (lambda plan: setattr(plan.leaf, "days", (-9, -1)), "expired on"),
    "expired CA": (lambda plan: setattr(plan.issuer, "days", (-9, -1)), "CA certificate .* expired on"),
    "future": (lambda plan: setattr(plan.leaf, "days", (1, 9)), "is not valid before"),
    "forged": (lambda plan: setattr(plan, "trust", lambda root: [copy_of(root, key=new_key())]), "unknown authority"),
    "no CA": (lambda plan: plan.issuer.set("ca", x509.BasicConstraints(False, None)), "is no CA"),
    "CA may not sign": (lambda plan: plan.issuer.set("usage", key_usage("crl_sign")), "keyCertSign"),
    "for mail": (lambda plan: set_purposes(plan.leaf, ExtendedKeyUsageOID.EMAIL_PROTECTION), "lacks the key usage"),
    "CA for mail": (lambda plan: set_purposes(plan.issuer, ExtendedKeyUsageOID.EMAIL_PROTECTION), "CA .* key usage"),
    "forbidden name": (lambda plan: constrain(plan, "example"), "name constraints"),
    "too long": (has_too_many_intermediates, "path length"),
    "unknown extension": (
        lambda plan: plan.leaf.set("x", x509.UnrecognizedExtension(x509.ObjectIdentifier("2.999.1"), b"\5\0"), True),
        "critical extension",
    ),
}

# etcd accepts these.
WEAKNESSES: dict[str, tuple[Variant, str]] = {
    "weak key": (lambda plan: setattr(plan.leaf, "key", rsa_key(1024, "leaf")), "key that is too weak"),
    "weak CA": (lambda plan: setattr(plan.issuer, "key", rsa_key(1024, "CA")), "CA .* key that is too weak"),
}
