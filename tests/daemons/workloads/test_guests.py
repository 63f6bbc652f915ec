"""The agent sets `iface-id` in a real Open vSwitch database that other OVN managers also write to."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.controller_bench import CLUSTER, SCHEMAS, documents, network, port
from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.controller.events import Events
from ovenbird.controller.store.store import Store
from ovenbird.host.workloads.declared_port import ObjectWatch
from ovenbird.host.workloads.guests import GuestBinder
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, Transaction
from ovenbird.process.command import run
from ovenbird.process.tasks import first_of

pytestmark = pytest.mark.daemons

SWITCH_SCHEMA = Path("/usr/share/openvswitch/vswitch.ovsschema")
UUID = "09b11c53-8b5c-4eeb-8f00-d84eaa0aaa4f"
WITHIN_S = 15


@dataclass
class Host:
    """A switch database with br-int and an agent's `GuestBinder`, and the Ovenbird database."""

    switch: OvsdbServer
    client: Client
    central: OvsdbServer
    store: Store
    objects: ObjectWatch

    async def vsctl(self, *words: str) -> None:
        await run("ovs-vsctl", f"--db={self.switch.unix}", "--no-wait", *words)

    async def plug(self, name: str, *ids: str) -> None:
        settings = ("--", "set", "Interface", name, *(f"external_ids:{pair}" for pair in ids)) if ids else ()
        await self.vsctl("add-port", "br-int", name, *settings)

    async def ids(self, name: str) -> dict[str, str]:
        txn = Transaction()
        txn.select("Interface", where=[("name", "==", name)], columns=["external_ids"])
        return dict((await self.client.transact(txn)).rows(0)[0]["external_ids"])

    async def has(self, name: str, ids: dict[str, str]) -> None:
        async def is_so() -> bool:
            assert await self.ids(name) == ids
            return True

        await eventually(is_so, within_s=WITHIN_S)

    async def caught_up(self) -> None:
        """Wait until the agent has processed all interfaces plugged in so far."""
        for name in ("first", "second"):
            await self.plug(name)
            await self.has(name, {"iface-id": name})


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    layout = Layout(root=tmp_path)
    layout.ovs_run.mkdir(parents=True)
    async with (
        OvsdbServer(schema=SWITCH_SCHEMA, directory=layout.ovs_run) as switch,
        OvsdbServer(schema=SCHEMAS[Database.OVENBIRD]) as central,
        Client("Open_vSwitch", [switch.unix]) as client,
        Client(Database.OVENBIRD.value, [central.remote]) as agent,
        Store(CLUSTER, Events("c1"), remotes=(central.remote,)) as store,
    ):
        await store.ready(10)
        ports = (port(name, "blue") for name in ("web1", "web2", "first", "second"))
        await store.apply(documents(network("blue", "10.0.0.0/24"), *ports))
        objects = ObjectWatch(agent)
        found = Host(switch, client, central, store, objects)
        await found.vsctl("init", "--", "add-br", "br-int")
        guests = asyncio.create_task(first_of(objects.run(), GuestBinder(layout, objects).run()))
        yield found
        assert not guests.done()
        guests.cancel()
        await asyncio.gather(guests, return_exceptions=True)


async def test_concurrent_write_by_another_manager_is_kept(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    """Incus adds a port and then names it. Here its second write always comes just before the agent's."""
    transact = Client.transact
    theirs = {"web1": "external_ids:iface-id=theirs", "web2": "external_ids:note=theirs"}

    async def overtaken(client: Client, txn: Transaction, **options: float) -> object:
        for name in [name for name in theirs if name in txn.purpose]:
            await host.vsctl("set", "Interface", name, theirs.pop(name))
        return await transact(client, txn, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(Client, "transact", overtaken)
    await host.plug("web1")
    await host.plug("web2")
    await host.caught_up()
    assert not theirs
    assert await host.ids("web1") == {"iface-id": "theirs"}
    assert await host.ids("web2") == {"iface-id": "web2", "note": "theirs"}


async def test_an_interface_is_left_alone_until_a_port_of_its_name_is_declared(host: Host) -> None:
    await host.plug("late")
    await host.plug("vnet0", f"iface-id={UUID}", "port-profile=later")
    await host.caught_up()
    assert await host.ids("late") == {}
    assert await host.ids("vnet0") == {"iface-id": UUID, "port-profile": "later"}
    await host.store.apply(documents(port("late", "blue"), port("later", "blue")))
    await host.has("late", {"iface-id": "late"})
    await host.has("vnet0", {"iface-id": "later", "port-profile": "later"})


@pytest.mark.parametrize("outage", ["down", "frozen"])
async def test_a_guest_is_bound_while_the_ovenbird_database_is_unreachable(host: Host, outage: str) -> None:
    await host.plug("foreign")
    await host.caught_up()
    await host.central.kill() if outage == "down" else host.central.pause()
    await host.plug("web1")
    await host.plug("vnet0", f"iface-id={UUID}", "port-profile=web2")
    await host.plug("vnet1", f"iface-id={UUID}", "port-profile=theirs")
    await host.has("web1", {"iface-id": "web1"})
    for name, claimed in (("vnet0", "web2"), ("vnet1", "theirs")):
        await host.has(name, {"iface-id": claimed, "port-profile": claimed, "ovenbird-replaced-iface-id": UUID})
    assert await host.ids("foreign") == {}

    await host.central.start() if outage == "down" else host.central.resume()
    await host.has("vnet0", {"iface-id": "web2", "port-profile": "web2"})
    await host.has("vnet1", {"iface-id": UUID, "port-profile": "theirs"})


async def test_a_host_monitors_a_port_only_while_an_interface_waits_for_it(host: Host) -> None:
    replica = host.objects.replica
    await host.plug("late")
    await host.caught_up()
    await replica.wait_until(lambda _: not replica.table("Object"), timeout_s=WITHIN_S)
    before = replica.version
    await host.store.apply(documents(port("other", "blue")))
    await host.objects.client.echo(timeout_s=WITHIN_S)
    assert replica.version == before
    await host.store.apply(documents(port("late", "blue")))
    await host.has("late", {"iface-id": "late"})
    await replica.wait_until(lambda _: not replica.table("Object"), timeout_s=WITHIN_S)
