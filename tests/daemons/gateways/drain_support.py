"""What `test_drain.py` shares with other tests."""

from collections.abc import AsyncIterator

import pytest
from tests.controller_bench import Databases, documents
from tests.gateway_bench import Chassis
from tests.waiting import eventually

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import handover_uuid
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Transaction

PUBLIC = """
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}
"""
ROUTER = """
kind: Router
name: {name}
spec: {{external: {{network: public}}, gateways: {gateways}}}
"""
BINDING = "cr-{}_public"


@pytest.fixture
async def chassis(dbs: Databases) -> AsyncIterator[Chassis]:
    async with Chassis(dbs, BINDING.format("r1"), BINDING.format("r2")) as found:
        await found.register("g1", "g2")
        await found.report("g1", "g2")
        yield found


@pytest.fixture
async def service(dbs: Databases) -> AsyncIterator[ControllerService]:
    async with dbs.candidate("c1") as found:
        await found.store.ready(10)
        yield found


async def declare(service: ControllerService, **routers: str) -> None:
    """Declare routers with these names and `gateways` settings."""
    texts = (ROUTER.format(name=name, gateways=gateways) for name, gateways in routers.items())
    await service.store.apply(documents(PUBLIC, *texts))
    await eventually(lambda: service.nb.last_control.revision == service.store.revision > 0, within_s=15)


def order(service: ControllerService, router: str) -> list[str]:
    """Return the router's gateways in NB, highest priority first."""
    rows = [row for row in service.nb.index.rows_of(Key("Router", router)) if row.table == "HA_Chassis"]
    return [row.columns["chassis_name"] for row in sorted(rows, key=lambda row: -row.columns["priority"])]


async def ordered(service: ControllerService, router: str, *names: str) -> None:
    await eventually(lambda: order(service, router) == list(names), within_s=10)


def history(service: ControllerService) -> list[tuple[str, str, str, str]]:
    changes = sorted(service.store.state.gateway_changes.values(), key=lambda change: (change.at_ms, change.router))
    return [(change.router, change.before, change.after, change.cause) for change in changes]


async def begin_nb(service: ControllerService) -> None:
    txn = Transaction("as northd")
    txn.insert("NB_Global", {"nb_cfg": 7})
    await service.nb.client.wait_connected(timeout_s=10)
    await service.nb.client.transact(txn, timeout_s=10)


async def say(service: ControllerService, what: str, *requests: tuple[str, int]) -> None:
    txn = Transaction("as their agents do")
    for request in requests:
        txn.update("Handover", {what: True}, uuid=handover_uuid(*request))
    await service.store.client.transact(txn, timeout_s=10)
