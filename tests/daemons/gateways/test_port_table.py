"""Connections are replicated to the gateway to which ovn-controller would fail over."""

import asyncio
import subprocess
from pathlib import Path

from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.replication.table import PortTable
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.ovsdb import Client

PRIORITIES = {"g1": 30, "g2": 20, "g3": 20}
ROUTER = """
    -- --id=@group create HA_Chassis_Group name=r ha_chassis=@g1,@g2,@g3
    -- --id=@router create Datapath_Binding tunnel_key=1 external_ids:logical-router=r
    -- create Port_Binding logical_port=r tunnel_key=1 datapath=@router type=patch
    -- create Port_Binding logical_port=cr-r tunnel_key=2 datapath=@router type=chassisredirect
        options:distributed-port=r ha_chassis_group=@group
"""


async def test_of_two_standbys_with_equal_priorities_the_one_with_the_greater_name_is_first():
    hosts = [Host(name=name, address=f"10.0.0.{name[1]}", roles=frozenset({Role.GATEWAY})) for name in PRIORITIES]
    cluster = Cluster(name="test", hosts=tuple(hosts))
    members = "".join(
        f" -- --id=@encap_{name} create Encap type=geneve ip=10.0.0.{name[1]}"
        f" -- --id=@chassis_{name} create Chassis name={name} encaps=@encap_{name}"
        f" -- --id=@{name} create HA_Chassis chassis=@chassis_{name} priority={priority}"
        for name, priority in PRIORITIES.items()
    )
    async with (
        OvsdbServer(schema=Path("/usr/share/ovn/ovn-sb.ovsschema")) as server,
        Client(server.database, [server.unix]) as client,
    ):
        command = ["ovn-sbctl", f"--db={server.unix}", *(members + ROUTER).split()]
        await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True)
        rows = SouthboundRows(cluster, client)
        table = PortTable(None, rows, None, cluster.chassis_names)
        tasks = [asyncio.create_task(each.run()) for each in (rows, table)]
        try:
            port = await eventually(lambda: table.ports.get("r"), within_s=5)
            assert port.first_standby("g1", down=set()) == "g3"
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
