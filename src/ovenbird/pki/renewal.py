"""Gets this host a new key and certificate, and puts them in the place of the present ones.

A host proves itself with its present certificate, or with a token when that has ended. A central host has the
authority's key and signs for itself, so that a cluster comes back that was off for longer than its certificates last.
What comes is looked at before anything is replaced.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from ovenbird.model.cluster import KEY_FILES, Cluster, Host
from ovenbird.model.cluster_file import parse_cluster
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.facts import CertificateReport
from ovenbird.model.layout import Layout
from ovenbird.model.preflight import preflight_error
from ovenbird.ovsdb.remotes import load_pair
from ovenbird.pki.ca import (
    CertificateAuthority,
    are_pair,
    fingerprint,
    join_id_of,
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
from ovenbird.plan.health.certificates import describe_expiry, is_valid_at

REJOIN_HINT = (
    "to have it join as a new host: `systemctl stop ovenbird; rm -r /etc/ovenbird/tls /var/lib/ovenbird/cluster.yaml`, "
    "then the same command again"
)

_RESPONSE_TIMEOUT_S = 10.0
"""The agent's end waits for it."""


def inspect_certificate(keys: Path) -> CertificateReport:
    """Return what a host's certificate says. Raises Refused when there is none that can be used."""
    _, certificate_file, key_file = KEY_FILES
    try:
        certificate, key = (keys / certificate_file).read_text("ascii"), (keys / key_file).read_text("ascii")
        found, fits = read_certificate(certificate), are_pair(key, certificate)
        trusted = pem_blocks((keys / KEY_FILES[0]).read_text("ascii"))
    except (OSError, ValueError) as error:
        raise Refused(f"this host's certificate cannot be read: {error}", code="bad_certificate") from error
    if not fits:
        raise Refused(f"{keys / certificate_file} is not for the key in {keys / key_file}", code="bad_certificate")
    known = {short_fingerprint(each): CertificateAuthority(each, "") for each in trusted}
    signed_by = next((name for name, each in known.items() if each.has_signed(certificate)), "")
    return replace(found, trusted=tuple(known), signed_by=signed_by)


def short_fingerprint(authority: str) -> str:
    """Return by what agents tell of an authority: the first digits of its certificate's fingerprint."""
    return fingerprint(authority)[:16]


def create_first_keys(cluster: str, host: Host, keys: Path, authority: CertificateAuthority | None = None) -> None:
    """Give the first host that has keys its own, and the authority's; without one of the site that is made here."""
    authority = authority or read_ca(keys) or CertificateAuthority.new(cluster)
    write_cas(keys, authority)
    key = new_key()
    certificate = authority.sign(request(key, host.name), host.name, host.address)
    write_host(keys, key=key, certificate=certificate, trusted=authority.certificate)


def renew(cluster: Cluster, host: Host, keys: Path, source: str = "") -> None:
    """Renew by the present certificate. Raises an OvenbirdError that says why not; then nothing was changed.

    `source`: the central host that has to be asked, because it has other authorities than this one.
    """
    authority, key = read_ca(keys), new_key()
    signing_request = request(key, host.name)
    if authority is not None and not source:
        _check_clock(read_certificate(authority.certificate), "the cluster's authority", host.name)
        certificate = authority.sign(signing_request, host.name, host.address, join_id=_own_join_id(keys))
        all_trusted = (keys / KEY_FILES[0]).read_text("ascii")
        install_certificate(
            {"certificate": certificate, "trusted": all_trusted, "authority_key": ""}, key, host.name, keys
        )
        return
    install_certificate(_request_certificate(cluster, host, keys, signing_request, source), key, host.name, keys)


def _own_join_id(keys: Path) -> str:
    try:
        return join_id_of((keys / KEY_FILES[1]).read_text("ascii"))
    except (OSError, ValueError):  # a central host also replaces a certificate that is lost or damaged
        return ""


def fetch_corosync_secrets(cluster: Cluster, host: Host, keys: Path) -> dict[str, str]:
    """Return what another central host has of Corosync's secrets. Raises an OvenbirdError that says why not."""
    return dict(_request_certificate(cluster, host, keys, request(new_key(), host.name)).get("corosync", {}))


def _request_certificate(
    cluster: Cluster, host: Host, keys: Path, signing_request: str, source: str = ""
) -> dict[str, Any]:
    """Return what a central host gives to this one, which it knows by its certificate."""
    doors = [each.address for each in cluster.centrals if each.name != host.name]
    doors = [each.address for each in cluster.centrals if each.name == source] or doors
    body = {"host": host.name, "request": signing_request}
    return request_central(
        cluster.name, doors, _own_context(keys), "POST", "/v1/certificate", body, timeout_s=_RESPONSE_TIMEOUT_S
    )


def fetch_membership(cluster: Cluster, host: str, keys: Path) -> tuple[bool, Cluster | None]:
    """Return what another central host says: whether this one is no part of the cluster any more, else what that is.

    Raises an OvenbirdError.
    """
    doors = [each.address for each in cluster.centrals if each.name != host]
    said = request_central(
        cluster.name, doors, _own_context(keys), "GET", "/v1/authority", None, timeout_s=_RESPONSE_TIMEOUT_S
    )
    description = str(said.get("description", ""))
    return bool(said.get("is_removed")), parse_cluster(description).cluster if description else None


def _own_context(keys: Path) -> ssl.SSLContext:
    trusted, certificate_file, key_file = (keys / name for name in KEY_FILES)
    try:
        context = ssl.create_default_context(cafile=trusted)
        load_pair(context, certificate_file, key_file)
    except OSError as error:  # ssl's errors are OSErrors
        raise Refused(f"this host's certificate cannot be used: {error}", code="bad_certificate") from error
    return context


def is_certified(layout: Layout, door: JoinClient, *, replace_ca: bool = False) -> bool:
    """Whether this host, which is in a cluster, can show a certificate that counts there.

    Raises an OvenbirdError when it cannot, and the door's token does not help it. `replace_ca`: the operator
    confirms that the cluster is this host's own, although it has another CA.
    """
    own, token = layout.node_file.read_text("utf-8").strip(), door.token
    counting, stranger = False, False
    with suppress(OvenbirdError):
        found = inspect_certificate(layout.keys)
        counting = found.host == own and is_valid_at(found, time.time())
    with suppress(OSError, ValueError):
        stranger = fingerprint((layout.keys / KEY_FILES[0]).read_text("ascii")) != token.authority
    if counting and not (stranger and _is_valid(door)):
        return True
    if own != token.host:
        hint = f"`ovenbird host add {own}` on a central host prints one for it"
        raise UserError(f"the token is for {token.host}, and this host is {own}", code="another_host", hint=hint)
    if stranger and not replace_ca:
        message = f"{own} trusts another authority than cluster {token.cluster} has now"
        hint = (
            f"if `ovenbird get hosts` on a central host still lists {own}, as after a snapshot was restored: "
            f"run the same command with --replace-ca. Otherwise, {REJOIN_HINT}"
        )
        raise Refused(message, code="another_authority", subject=own, hint=hint)
    return False


def _is_valid(door: JoinClient) -> bool:
    """Whether the token is of the authority that the cluster has now; an old one says nothing against this host."""
    try:
        door.verify_cluster()
    except OvenbirdError:
        return False
    return True


def renew_with_token(door: JoinClient, layout: Layout) -> Cluster:
    """Get a certificate for this host of the cluster by its token; return the cluster as it is described now.

    The key stays the same, so that the token may be used again if this is interrupted.
    """
    told, keys = door.verify_cluster(), layout.keys
    if problem := clock_problem(float(told["time_s"])):
        raise preflight_error([problem])
    try:
        key = (keys / KEY_FILES[2]).read_text("ascii")
        request(key, door.token.host)
    except (OSError, ValueError):
        key = new_key()
    answer = door.certificate(request(key, door.token.host))
    install_certificate(answer, key, door.token.host, keys)
    cluster = parse_cluster(answer["description"]).cluster
    write_secret(layout.cached_cluster_file, answer["description"])
    return cluster


def other_host_has_ca_key(cluster: Cluster, host: Host, keys: Path) -> bool:
    """Whether another central host has the key of this host's authority."""
    trusted = pem_blocks((keys / KEY_FILES[0]).read_text("ascii"))[0]
    doors = [each.address for each in cluster.centrals if each.name != host.name]
    told = request_central(
        cluster.name,
        doors,
        ssl.create_default_context(cadata=trusted),
        "GET",
        "/v1/authority",
        None,
        timeout_s=_RESPONSE_TIMEOUT_S,
    )
    return bool(told["certificate"] == trusted)


def install_certificate(answer: Mapping[str, Any], key: str, host: str, keys: Path) -> None:
    """Look at what has come, and store it."""
    certificate, trusted = str(answer["certificate"]), str(answer["trusted"])
    found = read_certificate(certificate)
    if not (
        found.host == host and are_pair(key, certificate) and CertificateAuthority(trusted, "").has_signed(certificate)
    ):
        raise Refused(f"the certificate that came is not one for {host}", code="bad_certificate", subject=host)
    _check_clock(found, "the certificate that came", host)
    if answer["authority_key"]:
        write_secret(keys / CA_KEY, str(answer["authority_key"]))
    write_host(keys, key=key, certificate=certificate, trusted=trusted)


def _check_clock(certificate: CertificateReport, what: str, host: str) -> None:
    """Raise Refused when a certificate that must count does not, by this host's clock."""
    now_s = time.time()
    if is_valid_at(certificate, now_s):
        return
    when = describe_expiry(certificate, now_s) if now_s >= (certificate.begins_s or 0) else "begins later"
    raise Refused(
        f"by this host's clock, {what} does not count: it {when}",
        code="clock",
        subject=host,
        evidence=f"the clock says {time.strftime('%F %T', time.gmtime(now_s))} UTC",
        hint="set the clocks of this host and of the central ones: `timedatectl set-ntp true`, or install chrony",
    )
