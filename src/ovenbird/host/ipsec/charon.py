"""Runs Ovenbird's own instance of charon, strongSwan's IKE daemon, and gives it commands."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from ovenbird.host.ipsec import vici
from ovenbird.host.ipsec.checks import PROGRAM, package_problem
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.pki.ca import pem_blocks
from ovenbird.plan.ipsec.strongswan import (
    ACQUIRE_S,
    CHILD,
    Credentials,
    Session,
    connection,
    daemon_settings,
    is_leftover,
    read_session,
)
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.daemons import cpu_priority, daemon, unit
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.daemons.supervisor import DaemonSupervisor

_DETACH = 'setsid "$@" < /dev/null > /dev/null 2>&1 & echo $! > "$0"'
_ACQUIRE_TIMEOUT = Path("/proc/sys/net/core/xfrm_acq_expires")
_NO_WAIT = {"timeout": "-1"}


def charon_spec(layout: Layout) -> DaemonSpec:
    """Return how to run charon, which neither detaches nor writes a pid file, and ignores its arguments."""
    pidfile = layout.charon_run.with_suffix(".pid")
    return DaemonSpec(
        name="charon",
        launcher=("sh", "-c", _DETACH, str(pidfile)),
        argv=(PROGRAM, str(pidfile)),
        pidfile=pidfile,
        control=f"{layout.charon_run}.vici",
        log=layout.charon_log,
        env={"STRONGSWAN_CONF": f"{layout.charon_run}.conf"},
        session_niceness=cpu_priority.SWITCH,
        is_ovs=False,
        liveness_request=vici.request_bytes("version", {}),
        unit_stop=("pkill", "-KILL", "--pidfile", str(pidfile)),  # after SIGTERM, it would delete all keys
    )


class Charon:
    """The daemon of one host. Its commands raise `OvenbirdError`."""

    def __init__(self, host: Host, layout: Layout) -> None:
        self._host = host
        self._settings_file = layout.charon_run.with_suffix(".conf")
        self.spec = charon_spec(layout)
        self.supervisor = DaemonSupervisor(self.spec, before_start=self._prepare)
        self._loaded: tuple[Running | None, Credentials] | None = None

    async def _prepare(self) -> None:
        if problem := package_problem():
            raise Refused(problem.message, hint=problem.hint)
        log_file = None if unit.are_enabled() else str(self.spec.log)
        acquire_s = int(read_or_empty(_ACQUIRE_TIMEOUT) or ACQUIRE_S)
        write_atomically(self._settings_file, daemon_settings(self.spec.control, log_file, acquire_s))

    async def configure(self, credentials: Credentials, peers: Mapping[str, Host]) -> None:
        """Load the credentials, and exactly these connections. Sessions are not affected."""
        wanted = (daemon.find(self.spec), credentials)
        present = set((await self._ask("get-conns", {}))["conns"])
        for name in present - peers.keys():
            await self._ask("unload-conn", {"name": name})
        if wanted != self._loaded:
            self._loaded, present = None, set()
            await self._ask("clear-creds", {})
            await self._ask("load-key", {"type": "any", "data": credentials.key})
            for authority in pem_blocks(credentials.trusted):
                await self._ask("load-cert", {"type": "X509", "flag": "CA", "data": authority})
        for name in peers.keys() - present:
            await self._ask("load-conn", {name: connection(self._host, peers[name], credentials)})
        self._loaded = wanted

    async def sessions(self) -> list[Session]:
        """Return all IKE SAs."""
        *events, _ = await vici.request(self.spec.control, "list-sas", {}, event="list-sa")
        listed = (each for event in events for each in event.items())
        return [read_session(name, session) for name, session in listed if not is_leftover(session)]

    async def start_session(self, connection_name: str) -> None:
        """Begin a negotiation."""
        await self._ask("initiate", {"ike": connection_name, "child": CHILD, **_NO_WAIT})

    async def end_session(self, session_id: str) -> None:
        """Delete a session and its keys, without waiting for the peer."""
        with suppress(Refused):  # the peer has just ended it
            await self._ask("terminate", {"ike-id": session_id, "force": "yes", **_NO_WAIT})

    async def _ask(self, command: str, message: Mapping[str, Any]) -> vici.Message:
        return (await vici.request(self.spec.control, command, message))[-1]
