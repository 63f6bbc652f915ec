"""Asks the central hosts whether this installation is still a member, and signs and verifies records of removals.

The request has no client certificate, because a cluster that has rotated its CA would reject it in the handshake. This
module only establishes who answered; `ovenbird.plan.chassis.membership` decides what to believe.
"""

import asyncio
import base64
import hashlib
import json
import ssl
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa

from ovenbird.model.cluster import JOIN_PORT, KEY_FILES
from ovenbird.model.lenient_json import from_json
from ovenbird.model.records.membership import Answer, Installation, Removal, Standing
from ovenbird.pki.api_request import request_json
from ovenbird.pki.ca import CertificateAuthority, join_id_of, pem_blocks, read_certificate
from ovenbird.plan.chassis.membership import Response, conclude

PATH = "/v1/membership"
ANSWER_TIMEOUT_S = 5.0
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
UNKNOWN_ISSUER = frozenset({7, 18, 19, 20, 21})
"""The results of openssl-verify(1) for an unknown issuer. Others, such as expiry, may be due to a wrong clock."""


def installation_of(certificate: str) -> Installation:
    """Return the installation that a host certificate belongs to. Raises ValueError if it cannot be parsed."""
    found, (join_id, _, begins_s) = read_certificate(certificate), join_id_of(certificate).partition("-")
    key = x509.load_pem_x509_certificate(certificate.encode()).public_key()
    der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return Installation(
        host=found.host,
        id=join_id,
        # The certificate of the first host has no ID until it is renewed.
        begins_s=int(begins_s) if begins_s.isdecimal() else found.begins_s or 0,
        address=next(iter(found.addresses), ""),
        key=hashlib.sha256(der).hexdigest(),
    )


def sign_removal(removal: Removal, authority: CertificateAuthority) -> str:
    """Return a CA's signature of a removal."""
    key = serialization.load_pem_private_key(authority.key.encode(), None)
    if isinstance(key, rsa.RSAPrivateKey):
        signature = key.sign(removal.statement, padding.PKCS1v15(), hashes.SHA256())
    else:
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        signature = key.sign(removal.statement, ec.ECDSA(hashes.SHA256()))
    return base64.b64encode(signature).decode()


def is_signed(removal: Removal, trusted: str) -> bool:
    """Whether one of the CA certificates in `trusted` verifies one of the signatures of a removal."""
    keys = [x509.load_pem_x509_certificate(each.encode()).public_key() for each in pem_blocks(trusted)]
    for key, signature in ((key, signature) for key in keys for signature in removal.signatures):
        with suppress(InvalidSignature, ValueError):
            if isinstance(key, rsa.RSAPublicKey):
                key.verify(base64.b64decode(signature), removal.statement, padding.PKCS1v15(), hashes.SHA256())
                return True
            if isinstance(key, ec.EllipticCurvePublicKey):
                key.verify(base64.b64decode(signature), removal.statement, ec.ECDSA(hashes.SHA256()))
                return True
    return False


async def ask_membership(
    addresses: Iterable[str],
    keys: Path,
    cluster_uuid: str,
    *,
    host: str = "",
    is_leaving: bool = False,
    timeout_s: float = ANSWER_TIMEOUT_S,
) -> Answer:
    """Ask these central hosts at the same time, and return what this host may believe. Never raises."""
    trusted_file, certificate_file, _ = (keys / name for name in KEY_FILES)
    try:
        trusted, certificate = trusted_file.read_text("ascii"), certificate_file.read_text("ascii")
        own, context = installation_of(certificate), ssl.create_default_context(cadata=trusted)
        if host not in ("", own.host):  # the answer would be about the host whose certificate this is
            return Answer()
        body = json.dumps({**asdict(own), "boot_id": BOOT_ID.read_text("ascii").strip(), "is_leaving": is_leaving})
        tasks = [asyncio.create_task(_ask(each, body, context, trusted, timeout_s)) for each in set(addresses)]
        answer = await _first_conclusive(own, cluster_uuid, tasks)
        # `join` may have replaced the certificate meanwhile, and the answer is about the former one.
        return answer if certificate_file.read_text("ascii") == certificate else Answer()
    except OSError, ValueError:
        return Answer()


async def _first_conclusive(own: Installation, cluster_uuid: str, tasks: Sequence[asyncio.Task[Response]]) -> Answer:
    """Wait for all responses, or for one that no other can outweigh."""
    responses = []
    try:
        for coming in asyncio.as_completed(tasks):
            responses.append(await coming)
            answer = conclude(own, cluster_uuid, responses)
            if answer.standing is Standing.REMOVED and answer.members is not None:
                break
    finally:
        for task in tasks:
            task.cancel()
    return conclude(own, cluster_uuid, responses)


async def _ask(address: str, body: str, context: ssl.SSLContext, trusted: str, timeout_s: float) -> Response:
    with suppress(OSError, ValueError):  # includes TimeoutError
        async with asyncio.timeout(timeout_s):
            try:
                return Response(answer=await _post(address, body, context), is_authenticated=True)
            except ssl.SSLCertVerificationError as error:
                answer = await _post(address, body, _unverified_context())
                return Response(
                    answer=answer,
                    is_authenticated=False,
                    has_other_ca=error.verify_code in UNKNOWN_ISSUER,
                    is_signed=answer.removal is not None and is_signed(answer.removal, trusted),
                )
    return Response(answer=Answer(), is_authenticated=False)


def _unverified_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def _post(address: str, body: str, context: ssl.SSLContext) -> Answer:
    """Send the request. An error response is an answer without content."""
    streams = await asyncio.open_connection(address, JOIN_PORT, ssl=context)
    return from_json(Answer, await request_json(streams, "POST", PATH, body)) or Answer()
