"""How an agent reads its ports from the Ovenbird database, including malformed rows."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.controller_bench import CLUSTER, databases, documents, network, port

from ovenbird.controller.declared.records import object_uuid
from ovenbird.controller.declared.store import Store
from ovenbird.controller.events import Events
from ovenbird.host.workload.declared_port import DeclaredPorts, read_ports
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.objects import Key
from ovenbird.ovsdb import Transaction
from ovenbird.plan.declared.port_settings import declared_settings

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


async def test_malformed_row_affects_only_its_port(store: Store) -> None:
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
    found = await read_ports(store.client, {"vm1", "vm2", "vm3", "nobody"}, 1500)
    assert found["vm3"] == declared_settings("vm3", store.inventory, 1500)
    errors = {name: str(error) for name, error in found.items() if isinstance(error, OvenbirdError)}
    assert sorted(errors) == ["nobody", "vm1", "vm2"]
    assert "is not a MAC address" in errors["vm1"]
    assert "is not an IPv4 address" in errors["vm2"]
    assert "is not declared" in errors["nobody"]


async def test_ports_are_reread_only_after_the_desired_state_changes(store: Store) -> None:
    ports = DeclaredPorts(store.client, lambda: {"vm1", "vm2"}, 1500)
    before = await ports.settings("vm1")
    await store.apply(documents("{kind: Network, name: blue, spec: {cidr: 10.0.0.0/24, mtu: 1300}}"))
    assert await ports.settings("vm1") == before
    ports.invalidate()
    assert (await ports.settings("vm1")).mtu == (await ports.settings("vm2")).mtu == 1300
    with pytest.raises(Refused, match="not declared"):
        await ports.settings("nobody")
