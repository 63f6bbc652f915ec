"""The third vote: corosync-qnetd on any small machine, and how it and a cluster come to trust each other.

    the witness             a central host
    open_witness()      ->  ask(authority, cluster)      the witness's authority, and a request for a certificate
    sign(cluster, it)   ->  accept(shared, certificate)  what all central hosts then have (`Shared`)

Certificates are made by Corosync's own tools, which keep them in databases of NSS.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path

from ovenbird.install.system_setup import install, missing
from ovenbird.model.errors import Down
from ovenbird.pacemaker.shared import SharedSecrets
from ovenbird.pki.key_files import write_public
from ovenbird.process.command import run

PORT = 5403
"""At which a witness listens (TCP)."""
DEVICE = "corosync-qdevice.service"
_QNETD_PACKAGE, _QDEVICE_PACKAGE = "corosync-qnetd", "corosync-qdevice"
"""Packages."""
_WITNESS = Path("/etc/corosync/qnetd/nssdb")
_DEVICE = Path("/etc/corosync/qdevice/net/nssdb")
_STEP_S = 60.0
_TOOL = "corosync-qdevice-net-certutil"


async def start_witness() -> str:
    """Run a witness on this machine, now and at each boot; return its authority's certificate."""
    await _install(_QNETD_PACKAGE)
    await run("systemctl", "enable", "--quiet", "--now", "corosync-qnetd.service", timeout_s=_STEP_S)
    return (_WITNESS / "qnetd-cacert.crt").read_text("ascii")


async def sign(cluster: str, request: str) -> str:
    """Certify a cluster on the witness; return its certificate."""
    return await _run_for_file("corosync-qnetd-certutil", "-s", _WITNESS / f"cluster-{cluster}.crt", request, cluster)


async def create_request(authority: str, cluster: str) -> str:
    """Return a central host's request to be certified as a cluster."""
    await _install(_QDEVICE_PACKAGE)
    await _trust(authority)
    return await _run_for_file(_TOOL, "-r", _DEVICE / "qdevice-net-node.crq", cluster=cluster)


async def import_certificate(shared: SharedSecrets, address: str, authority: str, certificate: str) -> SharedSecrets:
    """Take in the certificate on the host that asked; return what all central hosts are to have."""
    proof = await _run_for_file(_TOOL, "-M", _DEVICE / "qdevice-net-node.p12", certificate)
    return replace(shared, witness=address, authority=authority, proof=proof)


async def install_credentials(shared: SharedSecrets) -> None:
    """Make this host able to prove itself to the witness; one that it has asked so far is asked no more."""
    done, mark = _DEVICE / "introduced", hashlib.sha256(shared.proof.encode()).hexdigest()
    if done.exists() and done.read_text("ascii") == mark:
        return
    await run("systemctl", "stop", DEVICE, timeout_s=_STEP_S)
    await _trust(shared.authority)
    await _run_with_input(_TOOL, "-m", base64.b64decode(shared.proof))
    write_public(done, mark)


async def _install(package: str) -> None:
    if lacking := tuple(await asyncio.to_thread(lambda: list(missing([package])))):
        await asyncio.to_thread(install, lacking)


async def _trust(authority: str) -> None:
    """Begin a new database of certificates with a witness's authority."""
    shutil.rmtree(_DEVICE, ignore_errors=True)
    await _run_with_input(_TOOL, "-i", authority.encode("ascii"))


async def _run_for_file(tool: str, action: str, result: Path, given: str = "", cluster: str = "") -> str:
    """Have a tool make a file from another one; both are binary, and travel as Base64."""
    result.unlink(missing_ok=True)
    said = await _run_with_input(tool, action, base64.b64decode(given), *(["-n", cluster] if cluster else []))
    if not result.exists():  # the tools end with status 0 all the same
        raise Down(f"{tool} {action} has made no {result}", subject=tool, evidence=said)
    return base64.b64encode(result.read_bytes()).decode("ascii")


async def _run_with_input(tool: str, action: str, content: bytes, *words: str) -> str:
    """Run a tool with a file that has this content."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(content)
        file.flush()
        return await run(tool, action, "-c", file.name, *words, timeout_s=_STEP_S)
