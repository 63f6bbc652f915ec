"""Keeps the old flows while a new ovn-controller downloads SB (`plan.chassis.controller_start`).

This is the only writer of `ovn-ofctrl-wait-before-clear`. It also works in maintenance mode, in which an operator is
most likely to restart ovn-controller.
"""

import asyncio
import logging
import os
import time
from collections.abc import Callable
from contextlib import suppress

from ovenbird.host.chassis.ovn_controller import state
from ovenbird.host.switch.database import root_row, set_keys
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.capabilities import Internals
from ovenbird.plan.chassis.controller_start import KEEP_FLOWS, Progress, Stage, advance, wanted_wait_ms
from ovenbird.process import procfs
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.system.keys import tls_of
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import async_attempts, wait_event

READY = "ovn_controller.ready"
POLL_S = 0.3
RETURN_POLL_S, RETURN_S = 0.02, 15.0
"""A new process fixes its wait as soon as it has reached SB, so one that its monitor starts must be found quickly."""
WRITE_S = 2.0
ANSWER_S = 30.0
_BRIDGED = (("type", "==", "chassisredirect"), ("options", "includes", {"redirect-type": "bridged"}))

_log = logging.getLogger(__name__)


class ControllerStart:
    """Follows each start of one host's ovn-controller.

    `has_flows` returns whether br-int has flows that are worth keeping, or None if that is not known yet.
    """

    def __init__(
        self,
        host: Host,
        controller: DaemonSpec,
        *,
        cluster: Callable[[], Cluster],
        internals: Callable[[], Internals],
        has_flows: Callable[[], bool | None],
    ) -> None:
        self._host = host
        self.spec = controller
        self._cluster = cluster
        self._internals = internals
        self._has_flows = has_flows
        self._stage: Stage | None = None
        """None until ovn-controller has responded. An earlier agent's setting stays until then."""
        self._remote = ""
        """The value of `ovn-remote`, once conf.db has been read."""
        self.changed = asyncio.Event()
        """Set it when conf.db or the result of `has_flows` may have changed."""
        self._is_written = asyncio.Event()

    async def prepare(self) -> None:
        """Set the wait for an ovn-controller that is about to start."""
        self._enter(Stage.DOWNLOADING)
        await wait_event(self._is_written, WRITE_S)

    async def keep_setting(self, client: Client, replica: Replica) -> None:
        """Write the setting to conf.db until cancelled."""
        while True:
            self.changed.clear()
            if (root := root_row(replica)) is not None and replica.synced:
                self._remote = root["external_ids"].get("ovn-remote", "")
                wait_ms = self._wait_ms()
                if wait_ms is not None and root["external_ids"].get(KEEP_FLOWS) != (str(wait_ms) if wait_ms else None):
                    await _write(client, root.uuid, wait_ms)
                if wait_ms == self._wait_ms():
                    self._is_written.set()
            await wait_event(self.changed, None if self._stage is Stage.RUNNING else POLL_S)

    def _wait_ms(self) -> int | None:
        """Return the wanted setting, or None to leave it as it is."""
        if not self._internals().clears_flows_early:
            return 0
        return wanted_wait_ms(self._host, self._stage, has_flows=self._has_flows())

    def _enter(self, stage: Stage) -> None:
        if stage is not self._stage:
            self._stage = stage
            self._is_written.clear()
            self.changed.set()

    async def run(self) -> None:
        """Follow every ovn-controller process until cancelled."""
        running = daemon.find(self.spec)
        while True:
            if running is None:
                running = await self._next_process()
                self._enter(Stage.DOWNLOADING)
            await first_of(self._follow(running), daemon.wait_for_exit(running))
            await daemon.wait_for_exit(running)
            running = None

    async def _next_process(self) -> Running:
        async for _ in async_attempts(RETURN_S, RETURN_POLL_S):
            if running := daemon.find(self.spec):
                return running
        while (running := daemon.find(self.spec)) is None:
            await asyncio.sleep(POLL_S)
        return running

    async def _follow(self, running: Running) -> None:
        if Role.GATEWAY in self._host.roles:  # its first flows are complete
            self._enter(Stage.RUNNING)
            return
        began_s = time.monotonic()
        while True:
            with suppress(OvsdbError, OSError):
                await self._replace_flows(running)
                _log.info(READY, extra={"took_ms": round(1000 * (time.monotonic() - began_s))})
                return
            await asyncio.sleep(POLL_S)

    async def _replace_flows(self, running: Running) -> None:
        """Let ovn-controller install its flows once they are complete."""
        has_bridged_redirects = await self._await_download(running)
        if has_bridged_redirects and self._host.uplinks and self._internals().omits_bridged_redirects:
            # It gets the localnet port after the gateway port, and then omits the flow for the outbound traffic.
            await repairs.recompute(self.spec)
        while not (await state.usage(self.spec)).has_installed_flows:
            self._enter(Stage.INSTALLING)
            await asyncio.sleep(POLL_S)
        self._enter(Stage.RUNNING)

    async def _await_download(self, running: Running) -> bool:
        """Wait until ovn-controller has all its rows, and return whether a router has `redirect-type=bridged`."""
        download = advance(None, await self._observe(running))
        while not (self._remote and await state.is_connected(self.spec)):
            await asyncio.sleep(POLL_S)
        remotes = self._remotes_in_use(running)
        query = Transaction()
        query.select("Port_Binding", where=_BRIDGED, columns=["type"])
        async with Client(Database.SB.value, remotes, tls=tls_of(self._cluster()), leader_only=False) as client:
            await client.wait_connected(timeout_s=ANSWER_S)
            while True:
                # The server can answer our first query before a request that ovn-controller sent earlier. When it has
                # answered our second query, it has also read that request.
                await client.transact(query, timeout_s=ANSWER_S)
                bridged = (await client.transact(query, timeout_s=ANSWER_S)).rows(0)
                await asyncio.sleep(POLL_S)
                download = advance(download, await self._observe(running))
                is_connected = await state.is_connected(self.spec)
                if not is_connected or self._remotes_in_use(running) != remotes:
                    raise ConnectionResetError("ovn-controller has left its SB server")
                if download.is_complete:
                    return bool(bridged)

    def _remotes_in_use(self, running: Running) -> list[str]:
        """Return the remotes of ovn-controller's SB server. The answer of another member would prove nothing."""
        peers = procfs.tcp_peers(running.pid)
        remotes = self._remote.split(",")
        return [remote for remote in remotes if remote.partition(":")[2] in peers] or remotes

    async def _observe(self, running: Running) -> Progress:
        is_sleeping = procfs.thread_states(running.pid).startswith("S")
        has_unread_data = any(procfs.tcp_peers(running.pid).values())
        usage = await state.usage(self.spec)
        # It has not waited if br-int was empty, or if an earlier agent has started it.
        self._enter(Stage.RUNNING if usage.has_installed_flows else Stage.DOWNLOADING)
        return Progress(
            at_s=time.monotonic(),
            cpu_s=procfs.main_ticks(running.pid) / os.sysconf("SC_CLK_TCK"),
            southbound_cells=usage.southbound_cells,
            desired_flows_kb=usage.desired_flows_kb,
            is_waiting=is_sleeping and not has_unread_data,
        )


async def _write(client: Client, root: str, wait_ms: int) -> None:
    txn = Transaction("ovenbird agent: keep the flows while ovn-controller starts")
    wanted = {KEEP_FLOWS: str(wait_ms)} if wait_ms else {}
    set_keys(txn, "Open_vSwitch", "external_ids", wanted, uuid=root, remove={KEEP_FLOWS} - wanted.keys())
    await client.transact(txn)
