"""How an agent reads its ports from the Ovenbird database, including malformed rows."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.controller_bench import CLUSTER, databases, documents, network, port
from tests.waiting import eventually

from ovenbird.controller.events import Events
from ovenbird.controller.store.records import object_uuid
from ovenbird.controller.store.store import Store
from ovenbird.host.workloads.declared_port import DeclaredPorts, ObjectReader, ObjectWatch, follow_ports, port_settings
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Transaction
from ovenbird.plan.objects.port_settings import declared_settings

pytestmark = pytest.mark.daemons


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    """A declared network with three ports."""
    with databases(tmp_path, only=(Database.OVENBIRD,)) as found:
        async with Store(CLUSTER, Events("c1"), remotes=found.remotes[Database.OVENBIRD]) as store:
            await store.ready(10)
            ports = [port(name, "blue") for name in ("vm1", "vm2", "vm3")]
            await store.apply(documents(network("blue", "10.0.0.0/24"), *ports))
            yield store


@pytest.fixture
async def watch(store: Store) -> AsyncIterator[ObjectWatch]:
    found = ObjectWatch(store.client)
    running = asyncio.create_task(found.run())
    yield found
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_malformed_row_affects_only_its_port(store: Store, watch: ObjectWatch) -> None:
    """Row content is only ever data: a newline in an address must not start a new line of a command."""
    assigned = {"address": "10.0.0.2", "mac": "0a:00:00:00:00:02"}
    odd = {
        "vm1": json.dumps({**assigned, "mac": "0a:00:00:00:00:02\n"}),
        "vm2": json.dumps({**assigned, "address": "10.0.0.2/24 dev eth0\nlink show"}),
    }
    txn = Transaction("odd rows")
    for name, text in odd.items():
        txn.update("Object", {"assigned": text}, uuid=object_uuid(Key("Port", name)))
    await store.client.transact(txn, timeout_s=10)
    ports = {"vm1", "vm2", "vm3", "nobody"}
    found = port_settings(ports, await follow_ports(ObjectReader(watch), ports), 1500)
    assert found["vm3"] == declared_settings("vm3", store.inventory, 1500)
    errors = {name: str(error) for name, error in found.items() if isinstance(error, OvenbirdError)}
    assert sorted(errors) == ["nobody", "vm1", "vm2"]
    assert "is not a MAC address" in errors["vm1"]
    assert "is not an IPv4 address" in errors["vm2"]
    assert "is not declared" in errors["nobody"]


async def test_only_the_objects_of_attached_ports_are_followed(store: Store, watch: ObjectWatch) -> None:
    attached, changed = {"vm1", "late"}, asyncio.Event()
    ports = DeclaredPorts(watch, lambda: attached, 1500, changed.set)

    async def is_heard(*texts: str) -> bool:
        await store.client.echo(timeout_s=10)
        before = watch.replica.version
        changed.clear()
        await store.apply(documents(*texts))
        await store.client.echo(timeout_s=10)
        if watch.replica.version != before:
            await asyncio.wait_for(changed.wait(), 10)
        return watch.replica.version != before

    def with_mtu(name: str, number: int, mtu: int) -> str:
        return json.dumps({"kind": "Network", "name": name, "spec": {"cidr": f"10.0.{number}.0/24", "mtu": mtu}})

    with pytest.raises(Refused, match="not declared"):
        await ports.settings("late")
    assert not await is_heard(port("vm9", "blue"), with_mtu("red", 1, 1400))
    assert await is_heard(with_mtu("blue", 0, 1300))
    assert (await ports.settings("vm1")).mtu == 1300
    assert await is_heard(port("late", "red"))
    assert (await ports.settings("late")).mtu == 1400

    store.client.session.end("test")
    await store.apply(documents(with_mtu("red", 1, 1350)))

    async def has_followed() -> bool:
        return (await ports.settings("late")).mtu == 1350

    await eventually(has_followed, within_s=10)
    attached.remove("late")
    await ports.drop_detached()
    await watch.replica.wait_until(lambda replica: len(replica.table("Object")) == 2, timeout_s=10)
    assert not await is_heard(with_mtu("red", 1, 1300))
