"""Simulated chassis that exist only in the databases, so that tests control their health and their active routers."""

import asyncio
import contextlib
import itertools
import json
import time
from collections.abc import Sequence
from typing import Any

from tests.controller_bench import Databases
from tests.interfaces.central import Central

from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.plan.objects.rows import row_uuid

FOLLOW_S = 0.2
AHEAD = 1000
"""An nb_cfg that confirms every change of a test."""
HEALTHY: dict[str, Any] = {
    "controller": "connected",
    "held": False,
    "bfd": [{"chassis": "h1", "state": "up"}],
    "daemons": {"ovs-vswitchd": {"pid": 1, "alive": True}, "ovn-controller": {"pid": 2, "alive": True}},
}


class Chassis:
    """Writes what ovn-northd, ovn-controller and agents would. Use `async with Chassis(dbs, "r1", ...) as chassis`."""

    def __init__(self, dbs: Databases | Central, *bindings: str) -> None:
        self._bindings = bindings
        self._sb = Client("OVN_Southbound", dbs.remotes[Database.SB])
        self._store = Client("Ovenbird", dbs.remotes[Database.OVENBIRD])
        self._seen: set[str] = set()
        self._registered = 0

    async def __aenter__(self) -> Chassis:
        for client in (self._sb, self._store):
            await client.__aenter__()
            await client.wait_connected(timeout_s=10)
        txn = Transaction("as northd")
        txn.insert("SB_Global", {"nb_cfg": 1})
        for key, binding in enumerate(self._bindings, start=1):
            datapath = txn.insert("Datapath_Binding", {"tunnel_key": key})
            kind = "chassisredirect" if binding.startswith("cr-") else "l3gateway"
            row = {"logical_port": binding, "type": kind, "datapath": datapath, "tunnel_key": 1}
            txn.insert("Port_Binding", row, uuid=row_uuid("Port_Binding", binding))
        await self._sb.transact(txn, timeout_s=5)
        self._following = asyncio.create_task(self._follow())
        return self

    async def _follow(self) -> None:
        """Keep changing the nb_cfg of the chassis, which shows that they follow SB. It stays on its side of NB's."""
        for old, new in itertools.cycle(((0, 1), (1, 0))):
            txn = Transaction("as ovn-controller")
            for base in (1, AHEAD):
                txn.update("Chassis_Private", {"nb_cfg": base + new}, where=[("nb_cfg", "==", base + old)])
            with contextlib.suppress(OvsdbError):
                await self._sb.transact(txn, timeout_s=5)
            await asyncio.sleep(FOLLOW_S)

    async def __aexit__(self, *error: object) -> None:
        self._following.cancel()
        for client in (self._store, self._sb):
            await client.__aexit__(None, None, None)

    async def register(self, *names: str) -> None:
        """Register chassis that have confirmed the current nb_cfg."""
        txn = Transaction("as ovn-controller")
        for name in names:
            self._registered += 1
            encap_ip = f"192.0.2.{self._registered}"
            encap = txn.insert("Encap", {"type": "geneve", "ip": encap_ip, "chassis_name": name})
            uuid = row_uuid("Chassis", name)
            txn.insert("Chassis", {"name": name, "hostname": name, "encaps": frozenset((encap,))}, uuid=uuid)
            txn.insert("Chassis_Private", {"name": name, "chassis": uuid, "nb_cfg": 1})
        await self._sb.transact(txn, timeout_s=5)

    async def claim(self, binding: str, name: str | None) -> None:
        """Make a chassis the active gateway of a port binding."""
        txn = Transaction("as ovn-controller")
        chassis = None if name is None else row_uuid("Chassis", name)
        txn.update("Port_Binding", {"chassis": chassis}, uuid=row_uuid("Port_Binding", binding))
        await self._sb.transact(txn, timeout_s=5)

    async def confirm(self, name: str, nb_cfg: int) -> None:
        """Make a chassis confirm an nb_cfg value."""
        txn = Transaction("as ovn-controller")
        txn.update("Chassis_Private", {"nb_cfg": nb_cfg}, where=[("name", "==", name)])
        await self._sb.transact(txn, timeout_s=5)

    async def refer(self, group: str, *names: str) -> None:
        """Give these chassis workloads that send through a group's gateways."""
        txn = Transaction("as northd")
        refs = frozenset(row_uuid("Chassis", name) for name in names)
        txn.insert("HA_Chassis_Group", {"name": group, "ref_chassis": refs})
        await self._sb.transact(txn, timeout_s=5)

    async def group(self, binding: str, gateways: Sequence[str], behind: Sequence[str]) -> None:
        """Give a router these gateways, and workloads on the hosts in `behind`."""
        txn = Transaction("as northd")
        rows = ({"chassis": row_uuid("Chassis", name), "priority": 100 - at} for at, name in enumerate(gateways))
        members = frozenset(txn.insert("HA_Chassis", row) for row in rows)
        refs = frozenset(row_uuid("Chassis", name) for name in behind)
        group = txn.insert("HA_Chassis_Group", {"name": binding, "ha_chassis": members, "ref_chassis": refs})
        txn.update("Port_Binding", {"ha_chassis_group": group}, uuid=row_uuid("Port_Binding", binding))
        await self._sb.transact(txn, timeout_s=5)

    async def report(self, *names: str, **facts: Any) -> None:
        """Write healthy host reports, with `facts` overriding individual fields."""
        txn = Transaction("as an agent")
        for name in names:
            row = {"name": name, "heartbeat_s": int(time.time()), "facts": json.dumps({**HEALTHY, **facts})}
            if name in self._seen:
                txn.update("Node", row, uuid=row_uuid("Node", name))
            else:
                txn.insert("Node", row, uuid=row_uuid("Node", name))
            self._seen.add(name)
        await self._store.transact(txn, timeout_s=5)
