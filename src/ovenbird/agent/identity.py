"""Ensures that this host's name and address match the cluster configuration, and that it runs only one agent.

A host that guessed its identity could take another host's place in a database cluster, so any mismatch is an error.
"""

import fcntl
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ovenbird.host.switch.underlay import was_moved
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.process.system.addresses import is_local
from ovenbird.process.waiting import async_attempts


def node_name(layout: Layout, override: str = "") -> str:
    """Return this host's name: `override`, else the content of /etc/ovenbird/node, else the hostname."""
    if override:
        return override
    try:
        return layout.node_file.read_text().strip() or socket.gethostname()
    except FileNotFoundError:
        return socket.gethostname()


def find_host(cluster: Cluster, name: str) -> Host:
    """Return this host's entry. Raises `UserError`, which lists the configured hosts."""
    host = cluster.host(name)
    if host is None:
        there = ", ".join(f"{one.name} ({one.address})" for one in cluster.hosts)
        raise UserError(
            f"this host's name {name!r} is not in the cluster configuration",
            code="unknown_node",
            subject=name,
            evidence=f"hosts of cluster {cluster.name}: {there}",
            hint=f"write one of these names to /etc/ovenbird/node, or add this host to cluster.yaml: {there}",
        )
    return host


async def check_address(cluster: Cluster, host: Host, remembered: Path, *, wait_s: float = 5.0) -> None:
    """Check that the host has its configured address, waiting briefly for the network to come up.

    `remembered` records an underlay address that was moved to Open vSwitch, and may be missing until ovs-vswitchd is
    running again. Raises `Refused`, which lists the configured hosts.
    """
    async for _ in async_attempts(wait_s, 0.1):
        if is_local(host.address) or was_moved(host.address, remembered):
            return
    there = ", ".join(f"{one.name} {one.address}" for one in cluster.hosts)
    raise Refused(
        f"this host is {host.name}, but none of its interfaces has the address {host.address}",
        code="wrong_address",
        subject=host.name,
        evidence=f"hosts of cluster {cluster.name}: {there}",
        hint=f"correct cluster.yaml or /etc/ovenbird/node; the configured hosts are {there}",
    )


def has_address(host: Host, layout: Layout) -> bool:
    """Whether this machine has the host's address, or has moved it to a bridge that is down."""
    return is_local(host.address) or was_moved(host.address, layout.state_dir / "underlay.json")


def is_agent_running(path: Path) -> bool:
    """Whether another process holds the lock. The agent must not call this: closing the file releases its lock."""
    try:
        with path.open("rb") as file:
            try:
                os.lockf(file.fileno(), os.F_TEST, 0)
            except OSError:
                return True
    except OSError:
        return False
    return False


@contextmanager
def agent_lock(path: Path) -> Iterator[None]:
    """Hold the lock. Raises `Refused` with the pid of the agent that already holds it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        try:
            fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            holder = os.read(fd, 20).decode(errors="replace").strip()
            raise Refused(
                f"an agent is already running on this host (pid {holder or 'unknown'})",
                code="agent_runs",
                subject=str(path),
                hint="stop that agent first; the daemons keep running",
            ) from None
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        os.close(fd)


def require_tls(cluster: Cluster, layout: Layout) -> None:
    """Raise Refused if a cluster has no TLS, unless the operator has accepted that on this host."""
    if not (cluster.tls or layout.plain_tcp_flag.exists()):
        raise Refused(
            f"cluster {cluster.name} has no 'tls', so anyone who reaches its databases could change everything",
            code="no_tls",
            hint=f"use `ovenbird init`, or set 'tls'. To accept that, run `touch {layout.plain_tcp_flag}` on each host",
        )
