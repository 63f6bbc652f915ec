"""The testbed on a lab, set up once and kept for drill after drill; what is asked of the cluster before each of them.

Setting up and removing the testbed takes longer than most faults. So it is kept between drills: each still begins with
a cluster that calls itself healthy and with the testbed as declared, and is held to leave nothing else behind. This
module must never leave the testbed standing when it is closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable

from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird_lab.drill.load import testbed as testbeds
from ovenbird_lab.drill.load.testbed import Api, Testbed
from ovenbird_lab.drill.run.final import WORKLOAD_THINGS, residue
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.drill.run.phases import Phases
from ovenbird_lab.lab import faults as lab_faults
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import restart_agent

READY_S = 90.0
"""How long a cluster may take to be healthy before a drill."""
POLL_S = 0.1
PHYSNET = "ext"

Progress = Callable[[str], None]


class Setup:
    """The testbed of one lab, kept between drills; `close` takes it away."""

    def __init__(self, lab: Lab, progress: Progress, *, has_groups: bool = False) -> None:
        self.lab = lab
        self._has_groups = has_groups
        self.api: Api = LabApi(lab)
        self.testbed: Testbed | None = None
        self._testbed_resources: set[str] = set()
        """What there is of the drill's while the testbed stands."""
        self._progress = progress

    async def begin(self, phases: Phases, *, forgetful: bool = False, idle: bool = False) -> Testbed:
        """Heal what an earlier run left broken, wait until the cluster is healthy, and set up or mend the testbed.

        `idle`: a testbed without workloads; one that stands otherwise is removed first.

        `forgetful`: let another central host act, which knows nothing of earlier drills. An acting controller holds
        every relapse of a gateway against it for a quarter of an hour, and lets it wait twice as long each time.
        Raises `Timeout` with what is not healthy or not realised.
        """
        with phases.measure("heal leftovers"):
            await asyncio.to_thread(heal_leftovers, self.lab, self.api, self._progress, strike=self.testbed is None)
        if forgetful:
            with phases.measure("change the controller"):
                await asyncio.to_thread(change_controller, self.lab, self.api)
        with phases.measure("wait until healthy"):
            await self.wait_healthy()
        with phases.measure("set the stage"):
            if self.testbed is not None and idle == bool(self.testbed.workloads):
                await asyncio.to_thread(testbeds.tear_down, self.api)
            self.testbed = await asyncio.to_thread(self._prepare, idle)
            there = await asyncio.to_thread(residue, self.lab, self.api, timeout_s=0)
            # A workload is attached a moment before its port is to be seen everywhere.
            workloads = self.testbed.workloads.items()
            self._testbed_resources = {
                *there,
                *(f"{what} {port} on {node}" for port, node in workloads for what in WORKLOAD_THINGS),
            }
        return self.testbed

    @property
    def current_testbed(self) -> Testbed:
        """The testbed; only after `begin`."""
        assert self.testbed is not None
        return self.testbed

    async def wait_healthy(self) -> None:
        """Wait until the cluster calls itself healthy; raises `Timeout` with what is not."""
        await wait_until_healthy(self.lab, self.api, READY_S)

    async def end(self, phases: Phases) -> list[str]:
        """Take away what the drill wrote; return what else is left besides the testbed."""
        with phases.measure("clean up"):
            await asyncio.to_thread(testbeds.delete_written_ports, self.api)
            return await asyncio.to_thread(residue, self.lab, self.api, kept=self._testbed_resources)

    async def close(self) -> list[str]:
        """Heal every fault and remove the testbed; return what is left of it all the same."""
        await asyncio.to_thread(lab_faults.heal, self.lab)
        self.testbed = None
        await asyncio.to_thread(testbeds.tear_down, self.api)
        return await asyncio.to_thread(residue, self.lab, self.api)

    def _prepare(self, idle: bool) -> Testbed:
        computes = [host.name for host in self.lab.spec.cluster().hosts if Role.COMPUTE in host.roles]
        outside = str(self.lab.spec.outside[0].address).split("/", 1)[0]
        untagged = [str(one.address).split("/", 1)[0] for one in self.lab.spec.outside if one.vlan is None]
        outside6 = next((address for address in untagged if ":" in address), "")
        return testbeds.prepare(
            self.api,
            computes,
            outside=outside,
            physnet=PHYSNET,
            outside6=outside6,
            idle=idle,
            has_groups=self._has_groups,
        )


def change_controller(lab: Lab, api: Api) -> None:
    """Restart the agent that holds the controller's leadership, in good order; its daemons run on."""
    with contextlib.suppress(OvenbirdError):
        leader = (api.get("/v1/status").get("controller") or {}).get("leader")
        node = lab.node(str(leader))
        if "agent" in node.pids():
            restart_agent(node)


def heal_leftovers(lab: Lab, api: Api, progress: Progress, *, strike: bool = True) -> None:
    """Heal what an earlier run left broken; with `strike`, take its testbed away if that can be reached."""
    for fault in lab_faults.heal(lab):
        progress(f"healed what an earlier run left: {fault.describe()}")
    lab.up()
    if strike:
        with contextlib.suppress(OvenbirdError):
            testbeds.tear_down(api)


async def wait_until_healthy(lab: Lab, api: Api, timeout_s: float) -> None:
    """Wait until the cluster calls itself healthy; raises `Timeout` with what is not."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        said = "no answer"
        with contextlib.suppress(OvenbirdError):
            status = await asyncio.to_thread(api.get, "/v1/status", timeout_s=5.0)
            if status.get("verdict") == "healthy":
                return
            said = "; ".join(str(reason["message"]) for reason in status.get("reasons", ())[:5])
        if time.monotonic() > deadline_s:
            raise Timeout(f"the cluster is not healthy after {timeout_s:g} s", subject=lab.name, evidence=said)
        await asyncio.sleep(2 * POLL_S)
