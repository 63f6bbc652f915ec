"""A dry-run audit reports what the active controller would change in NB, without changing it."""

import asyncio

import pytest
from tests.controller_bench import Databases, documents, network, port
from tests.waiting import eventually

from ovenbird.api.diagnosis.audit import audit_json
from ovenbird.model.errors import Unavailable

pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1)]


async def test_audit_reports_differences_without_repairing_them(dbs: Databases) -> None:
    async with dbs.candidate("c1") as service:
        await service.store.ready(10)
        await service.store.apply(documents(network("blue", "10.0.0.0/24"), port("vm1", "blue"), port("vm2", "blue")))
        await eventually(lambda: service.nb.last_control.revision == 1, within_s=10)
        clean = await audit_json(service)
        assert (clean["steps"], clean["conflicts"], clean["revision"], clean["holder"]) == (0, 0, 1, "c1")
        # With the reconcile loop stopped, nothing repairs changes to NB.
        loop = next(task for task in service._tasks if task.get_name() == "reconcile")
        loop.cancel()
        await asyncio.gather(loop, return_exceptions=True)
        await dbs.nbctl("lsp-del", "vm1")
        found = await eventually(lambda: audit_with_steps(service), within_s=5)
        assert any("Logical_Switch_Port" in text for text in found["shown"])
        assert await dbs.workload_ports() == ["vm2"]


async def audit_with_steps(service) -> dict | None:
    answer = await audit_json(service)
    return answer if answer["steps"] else None


async def test_audit_requires_the_active_controller(dbs: Databases) -> None:
    async with dbs.candidate("c1") as one, dbs.candidate("c2") as two:
        await eventually(lambda: one.reconciler._epoch or two.reconciler._epoch, within_s=15)
        standby = two if one.leadership.is_leader else one
        with pytest.raises(Unavailable) as caught:
            await audit_json(standby)
        assert caught.value.code == "not_acting"
