"""Starts this host's agent as a systemd service, and waits until it reports to the cluster."""

import asyncio
import subprocess
from contextlib import suppress
from pathlib import Path

from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Down, Problem, Timeout
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import CONNECTED, MEMBER, HostFacts, State, read_facts
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.pki.certificate_renewal import inspect_certificate
from ovenbird.plan.chassis.evidence import MOVE
from ovenbird.process.progress import database_workers, idle_timeout
from ovenbird.process.system.abandoned_moves import all_abandoned_moves
from ovenbird.process.system.keys import tls_of

UNIT = "ovenbird.service"
_SYSTEMD = Path("/run/systemd/system")
_START_S = 60
_POLL_S = 0.25
_CONNECT_S = 1.0


def start(*, restart: bool) -> bool:
    """Start the agent and enable it at boot. Return False if the host has no systemd.

    With `restart`, a running agent is restarted.
    """
    if not _SYSTEMD.exists():
        return False
    for each in all_abandoned_moves(Layout()):  # repeating the command retries abandoned moves
        each.file.unlink(missing_ok=True)
    subprocess.run(["systemctl", "enable", "--quiet", UNIT], check=True, timeout=_START_S)
    subprocess.run(["systemctl", "restart" if restart else "start", UNIT], check=True, timeout=_START_S)
    return True


def stop() -> None:
    """Stop the agent if systemd runs it. The daemons keep running."""
    if _SYSTEMD.exists():
        subprocess.run(["systemctl", "stop", UNIT], check=False, capture_output=True, timeout=_START_S)


async def await_up(cluster: Cluster, host: Host, *, timeout_s: float) -> None:
    """Wait until the host's agent reports that all of the host's roles work.

    Raises `Timeout`, or `Down` as soon as the agent abandons a move of the host's addresses.
    """
    why = "no database is reachable"
    remotes, tls = cluster.remotes(Database.OVENBIRD), tls_of(cluster)
    with suppress(TimeoutError):
        patience = idle_timeout(timeout_s, database_workers(Layout()))
        async with Client(Database.OVENBIRD.value, remotes, tls=tls) as client, patience:
            while True:
                why = await _why_not_up(client, cluster, host)
                _raise_if_given_up(host)
                if not why:
                    return
                await asyncio.sleep(_POLL_S)
    hint = f"the agent keeps trying; `journalctl -u {UNIT}` on {host.name} shows what it is waiting for"
    raise Timeout(f"{host.name} is not up after {timeout_s:g} s: {why}", subject=host.name, hint=hint)


async def _why_not_up(client: Client, cluster: Cluster, host: Host) -> str:
    txn = Transaction()
    txn.select("Node", where=[("name", "==", host.name)], columns=["facts"])
    try:
        await client.wait_connected(timeout_s=_CONNECT_S)
        rows = (await client.transact(txn, timeout_s=5)).rows(0)
    except OvsdbError as error:
        return str(error)
    facts = read_facts(rows[0]["facts"] if rows else "")
    return not_ready_reason(host, facts) if _is_own(facts, cluster) else "its agent has not reported"


def _is_own(facts: HostFacts, cluster: Cluster) -> bool:
    """Whether a report is from this installation. The last report of a previous one stays until it is overwritten."""
    return facts.certificate is not None and facts.certificate.serial == inspect_certificate(Path(cluster.tls)).serial


def _raise_if_given_up(host: Host) -> None:
    if problems := [Problem(message=each.message, hint=each.hint) for each in all_abandoned_moves(Layout())]:
        message = f"{host.name} is in the cluster, but Open vSwitch could not take over its network interface"
        hint = "the host's previous network configuration is in effect; see `ovenbird docs host-network`"
        raise Down(message, code="move_given_up", subject=host.name, hint=hint, problems=problems)


def not_ready_reason(host: Host, facts: HostFacts) -> str:
    """Return what is not working yet according to the host's report, or ""."""
    serving = [name for name, one in facts.databases.items() if one.status == MEMBER]
    if host.is_central and len(serving) < len(Database):
        return f"not all of its databases have joined the cluster (joined: {', '.join(serving) or 'none'})"
    if host.is_chassis and facts.controller != CONNECTED:
        return "its ovn-controller is not connected to SB"
    moves = (finding for name, finding in facts.switch.items() if name.startswith(MOVE))
    return next((finding.evidence for finding in moves if finding.state is not State.OK), "")
