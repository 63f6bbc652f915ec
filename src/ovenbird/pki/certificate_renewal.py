"""Renews this host's key and certificate.

A host authenticates with its current certificate, or with a join token if that has expired. A central host has the CA
key and signs its own certificate, so a cluster recovers even after being offline for longer than the certificates'
lifetime. A new certificate is validated before anything is replaced.
"""

import ssl
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from ovenbird.model.cluster import KEY_FILES, Cluster, Host
from ovenbird.model.errors import OvenbirdError, Refused, UserError, preflight_error
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import parse_cluster
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.ovsdb.remotes import load_pair
from ovenbird.pki.ca import (
    CertificateAuthority,
    are_pair,
    fingerprint,
    new_key,
    pem_blocks,
    read_certificate,
    request,
)
from ovenbird.pki.join_client import JoinClient, clock_problem, request_central
from ovenbird.pki.key_files import (
    CA_KEY,
    read_ca,
    write_cas,
    write_host,
    write_secret,
)
from ovenbird.pki.membership import installation_of
from ovenbird.plan.status.certificates import describe_expiry, is_valid_at

REJOIN_HINT = "to join this machine as a new host, run `ovenbird host reset` on it, then `ovenbird join TOKEN`"

_RESPONSE_TIMEOUT_S = 10.0
"""Short, because the agent's shutdown waits for the request."""


def inspect_certificate(keys: Path) -> CertificateReport:
    """Return the details of a host's certificate. Raises Refused if it is missing or unusable."""
    _, certificate_file, key_file = KEY_FILES
    try:
        certificate, key = (keys / certificate_file).read_text("ascii"), (keys / key_file).read_text("ascii")
        found, fits = read_certificate(certificate), are_pair(key, certificate)
        trusted = pem_blocks((keys / KEY_FILES[0]).read_text("ascii"))
    except (OSError, ValueError) as error:
        raise Refused(f"this host's certificate cannot be read: {error}", code="bad_certificate") from error
    if not fits:
        raise Refused(f"{keys / certificate_file} does not match the key in {keys / key_file}", code="bad_certificate")
    known = {short_fingerprint(each): CertificateAuthority(each, "") for each in trusted}
    signed_by = next((name for name, each in known.items() if each.has_signed(certificate)), "")
    return replace(found, trusted=tuple(known), signed_by=signed_by)


def short_fingerprint(authority: str) -> str:
    """Return the first digits of a CA certificate's fingerprint, which identify the CA in host reports."""
    return fingerprint(authority)[:16]


def create_first_keys(cluster: str, host: Host, keys: Path, authority: CertificateAuthority | None = None) -> None:
    """Create the first host's key and certificate, and store the CA. Without an external CA, one is generated."""
    authority = authority or read_ca(keys) or CertificateAuthority.new(cluster)
    write_cas(keys, authority)
    key = new_key()
    signing_request = request(key, host.name)
    certificate = authority.sign(signing_request, host.name, host.address)
    chassis = authority.sign_chassis(signing_request, host)
    write_host(keys, key=key, certificate=certificate, trusted=authority.certificate, chassis=chassis)


def renew(cluster: Cluster, host: Host, keys: Path, source: str = "") -> None:
    """Renew, authenticating with the current certificate. On failure, raises an OvenbirdError and changes nothing.

    `source` names the central host to request it from, if that host has different CAs than this one.
    """
    authority, key = read_ca(keys), new_key()
    signing_request = request(key, host.name)
    if authority is not None and not source:
        _check_clock(read_certificate(authority.certificate), "the cluster's CA certificate", host.name)
        certificate = authority.sign(signing_request, host.name, host.address, join_id=_own_join_id(keys))
        answer = {
            "certificate": certificate,
            "chassis_certificate": authority.sign_chassis(signing_request, host),
            "trusted": (keys / KEY_FILES[0]).read_text("ascii"),
            "authority_key": "",
        }
        install_certificate(answer, key, host.name, keys)
        return
    install_certificate(_request_certificate(cluster, host, keys, signing_request, source), key, host.name, keys)


def _own_join_id(keys: Path) -> str:
    """Return the join ID for a certificate that this host signs for itself.

    Without an ID, the time of the first certificate is kept, so that a removed host cannot pass for a later one.
    """
    try:
        own = installation_of((keys / KEY_FILES[1]).read_text("ascii"))
        return f"{own.id}-{own.begins_s}"
    except OSError, ValueError:  # a central host also replaces a certificate that is lost or damaged
        return ""


def fetch_corosync_secrets(cluster: Cluster, host: Host, keys: Path) -> dict[str, str]:
    """Fetch the Corosync secrets from another central host. Raises an OvenbirdError."""
    return dict(_request_certificate(cluster, host, keys, request(new_key(), host.name)).get("corosync", {}))


def _request_certificate(
    cluster: Cluster, host: Host, keys: Path, signing_request: str, source: str = ""
) -> dict[str, Any]:
    """Request a certificate from a central host, authenticating with the current one."""
    addresses = [each.address for each in cluster.centrals if each.name != host.name]
    addresses = [each.address for each in cluster.centrals if each.name == source] or addresses
    body = {"host": host.name, "request": signing_request}
    return request_central(
        cluster.name, addresses, _own_context(keys), "POST", "/v1/certificate", body, timeout_s=_RESPONSE_TIMEOUT_S
    )


def fetch_membership(cluster: Cluster, host: str, keys: Path) -> tuple[bool, Cluster | None]:
    """Ask the other central hosts whether this host has been removed. Return that, and the cluster configuration.

    One that is cut off from the database knows neither, so the next one is asked. Raises an OvenbirdError.
    """
    context = _own_context(keys)
    for address in (each.address for each in cluster.centrals if each.name != host):
        with suppress(OvenbirdError):
            response = request_central(
                cluster.name, [address], context, "GET", "/v1/authority", None, timeout_s=_RESPONSE_TIMEOUT_S
            )
            if response.get("is_removed"):
                return True, None
            if description := response.get("description"):
                return False, parse_cluster(str(description)).cluster
    return False, None


def post_to_central(cluster: Cluster, central: Host, keys: Path, path: str, body: Mapping[str, Any]) -> None:
    """Send a request to one central host, authenticating with this host's certificate. Raises an OvenbirdError."""
    context = _own_context(keys)
    request_central(cluster.name, [central.address], context, "POST", path, body, timeout_s=_RESPONSE_TIMEOUT_S)


def _own_context(keys: Path) -> ssl.SSLContext:
    trusted, certificate_file, key_file = (keys / name for name in KEY_FILES)
    try:
        context = ssl.create_default_context(cafile=trusted)
        load_pair(context, certificate_file, key_file)
    except OSError as error:  # ssl's errors are subclasses of OSError
        raise Refused(f"this host's certificate cannot be used: {error}", code="bad_certificate") from error
    return context


def is_certified(layout: Layout, client: JoinClient, *, replace_ca: bool = False) -> bool:
    """Whether this host, which is already in a cluster, has a certificate that the cluster accepts.

    Raises an OvenbirdError if it has none and the token cannot get it one. With `replace_ca`, the operator confirms
    that this is the host's own cluster even though its CA differs.
    """
    own, token = layout.node_file.read_text().strip(), client.token
    is_usable, has_other_ca = False, False
    with suppress(OvenbirdError):
        found = inspect_certificate(layout.keys)
        is_usable = found.host == own and is_valid_at(found, time.time())
    with suppress(OSError, ValueError):
        has_other_ca = fingerprint((layout.keys / KEY_FILES[0]).read_text("ascii")) != token.authority
    if own != token.host:
        hint = f"run `ovenbird host add {own}` on a central host to get a token for it. Otherwise, {REJOIN_HINT}"
        raise UserError(f"the token is for {token.host}, but this host is {own}", code="another_host", hint=hint)
    if has_other_ca and replace_ca:
        client.verify_cluster()  # an outdated token or an unreachable cluster must not look like a repair
        return False
    if is_usable and not (has_other_ca and _is_valid(client)):
        return True
    if has_other_ca:
        message = f"{own} does not trust the current CA of cluster {token.cluster}"
        hint = (
            f"if `ovenbird get hosts` on a central host still lists {own}, for example after restoring a "
            f"snapshot, run the same command with --replace-ca. Otherwise, {REJOIN_HINT}"
        )
        raise Refused(message, code="another_authority", subject=own, hint=hint)
    return False


def _is_valid(client: JoinClient) -> bool:
    """Whether the token matches the cluster's current CA. An outdated token says nothing about this host."""
    try:
        client.verify_cluster()
    except OvenbirdError:
        return False
    return True


def renew_with_token(client: JoinClient, layout: Layout) -> Cluster:
    """Get a new certificate for this cluster host with a join token. Return the current cluster configuration.

    The key is kept, so that the token can be reused after an interruption.
    """
    response, keys = client.verify_cluster(), layout.keys
    if problem := clock_problem(float(response["time_s"])):
        raise preflight_error([problem])
    try:
        key = (keys / KEY_FILES[2]).read_text("ascii")
        request(key, client.token.host)
    except OSError, ValueError:
        key = new_key()
    answer = client.certificate(request(key, client.token.host))
    install_certificate(answer, key, client.token.host, keys)
    cluster = parse_cluster(answer["description"]).cluster
    write_secret(layout.cached_cluster_file, answer["description"])
    return cluster


def other_host_has_ca_key(cluster: Cluster, host: Host, keys: Path) -> bool:
    """Whether another central host has the key of the CA that this host trusts."""
    trusted = pem_blocks((keys / KEY_FILES[0]).read_text("ascii"))[0]
    addresses = [each.address for each in cluster.centrals if each.name != host.name]
    response = request_central(
        cluster.name,
        addresses,
        ssl.create_default_context(cadata=trusted),
        "GET",
        "/v1/authority",
        None,
        timeout_s=_RESPONSE_TIMEOUT_S,
    )
    return bool(response["certificate"] == trusted)


def install_certificate(answer: Mapping[str, Any], key: str, host: str, keys: Path) -> None:
    """Validate a received certificate and store it."""
    certificate, trusted = str(answer["certificate"]), str(answer["trusted"])
    found = read_certificate(certificate)
    if not (
        found.host == host and are_pair(key, certificate) and CertificateAuthority(trusted, "").has_signed(certificate)
    ):
        raise Refused(f"the received certificate is not valid for {host}", code="bad_certificate", subject=host)
    _check_clock(found, "the received certificate", host)
    if answer["authority_key"]:
        write_secret(keys / CA_KEY, str(answer["authority_key"]))
    write_host(keys, key=key, certificate=certificate, trusted=trusted, chassis=answer.get("chassis_certificate", ""))


def _check_clock(certificate: CertificateReport, what: str, host: str) -> None:
    """Raise Refused if a certificate is outside its validity period according to this host's clock."""
    now_s = time.time()
    if is_valid_at(certificate, now_s):
        return
    when = describe_expiry(certificate, now_s) if now_s >= (certificate.begins_s or 0) else "is not valid yet"
    raise Refused(
        f"according to this host's clock, {what} cannot be used: it {when}",
        code="clock",
        subject=host,
        evidence=f"the clock shows {time.strftime('%F %T', time.gmtime(now_s))} UTC",
        hint=(
            "synchronize the clocks of this host and the central hosts: run `timedatectl set-ntp true`, or "
            "install chrony"
        ),
    )
