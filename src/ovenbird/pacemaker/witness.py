"""The witness (corosync-qnetd on any small machine), and the certificate exchange between it and a cluster.

    witness                     central host
    start_witness()         ->  create_request(authority, cluster)   witness CA out, signing request back
    sign(cluster, request)  ->  import_certificate(shared, ...)      result is shared by all central hosts

Corosync's own tools create the certificates and store them in NSS databases.
"""

import asyncio
import base64
import hashlib
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path

from ovenbird.install.system_setup import install, missing
from ovenbird.model.errors import Down, Timeout
from ovenbird.pacemaker.shared import SharedSecrets
from ovenbird.plan.pacemaker.corosync import witness_clients
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.command import run
from ovenbird.process.waiting import async_attempts

PORT = 5403
"""The TCP port on which a witness listens."""
DEVICE = "corosync-qdevice.service"
_QNETD_PACKAGE, _QDEVICE_PACKAGE = "corosync-qnetd", "corosync-qdevice"
"""Package names."""
_WITNESS = Path("/etc/corosync/qnetd/nssdb")
_DEVICE = Path("/etc/corosync/qdevice/net/nssdb")
_EXPORTED = _DEVICE / "qdevice-net-node.p12"
_STEP_S = 60.0
_CONNECT_S, _POLL_S = 180.0, 0.5
"""The hosts may have to install corosync-qdevice first."""
_TOOL = "corosync-qdevice-net-certutil"


async def start_witness() -> str:
    """Start and enable a witness on this machine, and return its CA certificate."""
    await _install(_QNETD_PACKAGE)
    await run("systemctl", "enable", "--quiet", "--now", "corosync-qnetd.service", timeout_s=_STEP_S)
    return (_WITNESS / "qnetd-cacert.crt").read_text("ascii")


async def connected_clients(name: str) -> dict[str, str]:
    """Return the address of each node ID that is connected to this witness under a cluster name."""
    return witness_clients(await run("corosync-qnetd-tool", "-l", timeout_s=_STEP_S), name)


async def await_clients(name: str, count: int) -> None:
    """Wait until this many hosts of a cluster have connected. Until then, none can take over. Raises Timeout."""
    clients: dict[str, str] = {}
    async for _ in async_attempts(_CONNECT_S, _POLL_S):
        if len(clients := await connected_clients(name)) >= count:
            return
    raise Timeout(
        f"the witness is registered, but only {len(clients)} of {count} central hosts have connected to it",
        code="witness_unused",
        evidence=f"connected after {_CONNECT_S:g} s: {', '.join(sorted(clients.values())) or 'none'}",
        hint=f"they keep trying on TCP port {PORT}; `ovenbird status` on a central host shows what is missing",
    )


async def sign(cluster: str, request: str) -> str:
    """Sign a cluster's request on the witness, and return the certificate."""
    return await _run_for_file("corosync-qnetd-certutil", "-s", _WITNESS / f"cluster-{cluster}.crt", request, cluster)


async def create_request(authority: str, cluster: str) -> str:
    """Create the cluster's certificate signing request on a central host."""
    await _install(_QDEVICE_PACKAGE)
    await _trust(authority)
    return await _run_for_file(_TOOL, "-r", _DEVICE / "qdevice-net-node.crq", cluster=cluster)


async def import_certificate(shared: SharedSecrets, address: str, authority: str, certificate: str) -> SharedSecrets:
    """Import the certificate on the host that created the request, and return the secrets for all central hosts."""
    proof = await _run_for_file(_TOOL, "-M", _EXPORTED, certificate)
    return replace(shared, witness=address, authority=authority, proof=proof)


async def install_credentials(shared: SharedSecrets) -> None:
    """Install this host's credentials for the witness, replacing those for a previous witness."""
    done, mark = _DEVICE / "introduced", hashlib.sha256(shared.proof.encode()).hexdigest()
    if done.exists() and done.read_text("ascii") == mark:
        return
    await run("systemctl", "stop", DEVICE, timeout_s=_STEP_S)
    credentials = base64.b64decode(shared.proof)
    # The host that exported them has them. An import takes seconds of CPU time, and a joining host waits for it.
    if not _EXPORTED.exists() or _EXPORTED.read_bytes() != credentials:
        await _trust(shared.authority)
        await _run_with_input(_TOOL, "-m", credentials)
    write_atomically(done, mark)


async def _install(package: str) -> None:
    if lacking := tuple(await asyncio.to_thread(lambda: list(missing([package])))):
        await asyncio.to_thread(install, lacking)


async def _trust(authority: str) -> None:
    """Create a new certificate database that trusts the witness's CA."""
    shutil.rmtree(_DEVICE, ignore_errors=True)
    await _run_with_input(_TOOL, "-i", authority.encode("ascii"))


async def _run_for_file(tool: str, action: str, result: Path, given: str = "", cluster: str = "") -> str:
    """Run a tool that creates one file from another. Both are binary, and are passed as Base64."""
    result.unlink(missing_ok=True)
    output = await _run_with_input(tool, action, base64.b64decode(given), *(["-n", cluster] if cluster else []))
    if not result.exists():  # the tools exit with status 0 even on failure
        raise Down(f"{tool} {action} did not create {result}", subject=tool, evidence=output)
    return base64.b64encode(result.read_bytes()).decode("ascii")


async def _run_with_input(tool: str, action: str, content: bytes, *words: str) -> str:
    """Run a tool on a temporary file with this content."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(content)
        file.flush()
        return await run(tool, action, "-c", file.name, *words, timeout_s=_STEP_S)
