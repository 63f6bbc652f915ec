"""Sets up the testbed on a lab once, reuses it for successive drills, and checks the cluster before each drill.

Creating and removing the testbed takes longer than most faults, so it is kept between drills. Each drill still starts
with a healthy cluster and the testbed as declared, and must leave nothing else behind. `Setup.close` must always remove
the testbed.
"""

import asyncio
import contextlib
from collections.abc import Callable

from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.process.waiting import async_attempts, retry
from ovenbird_lab.drill.load import testbed as testbeds
from ovenbird_lab.drill.load.testbed import Api, Testbed
from ovenbird_lab.drill.run.final import WORKLOAD_THINGS, residue
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.drill.run.phases import Phases
from ovenbird_lab.lab import faults as lab_faults
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import restart_agent

READY_S = 90.0
"""How long the cluster may take to become healthy before a drill."""
STATUS_POLL_S = 1.0
"""A status costs a TLS handshake with every member. Polling faster would slow the recovery that is being measured."""
PHYSNET = "ext"

Progress = Callable[[str], None]


class Setup:
    """The testbed of one lab, kept between drills until `close` removes it."""

    def __init__(self, lab: Lab, progress: Progress, *, has_groups: bool = False) -> None:
        self.lab = lab
        self._has_groups = has_groups
        self.api: Api = LabApi(lab)
        self.testbed: Testbed | None = None
        self._testbed_resources: set[str] = set()
        """The resources that belong to the testbed and are therefore not leftovers."""
        self._progress = progress
        self._failing_zone: str | None = None

    async def begin(self, phases: Phases, *, fresh_controller: bool = False, idle: bool = False) -> Testbed:
        """Heal leftover faults, wait until the cluster is healthy, and create or repair the testbed.

        With `idle`, the testbed has no workloads; an existing testbed of the other kind is removed first. With
        `fresh_controller`, the active controller is restarted so that another one, without history of earlier drills,
        takes over. An active controller remembers each gateway failure for 15 minutes and doubles the hold-down each
        time. Raises `Timeout` with the parts that are not healthy or not realised.
        """
        with phases.measure("heal leftovers"):
            await asyncio.to_thread(heal_leftovers, self.lab, self.api, self._progress, tear_down=self.testbed is None)
        if fresh_controller:
            with phases.measure("change the controller"):
                await asyncio.to_thread(change_controller, self.lab, self.api)
        with phases.measure("wait until healthy"):
            await self.wait_healthy()
        with phases.measure("set the stage"):
            if self.testbed is not None and idle == bool(self.testbed.workloads):
                await asyncio.to_thread(testbeds.tear_down, self.api)
            self.testbed = await asyncio.to_thread(self._prepare, idle)
            there = await asyncio.to_thread(residue, self.lab, self.api, timeout_s=0)
            # A workload is reported as attached shortly before its port is visible everywhere.
            workloads = self.testbed.workloads.items()
            self._testbed_resources = {
                *there,
                *(f"{what} {port} on {node}" for port, node in workloads for what in WORKLOAD_THINGS),
            }
        return self.testbed

    async def begin_in_one_zone(self, phases: Phases) -> None:
        """Like `begin`, with the leaders and the active gateway in one zone, and the workloads in the others."""
        self.testbed = None
        await asyncio.to_thread(heal_leftovers, self.lab, self.api, self._progress)
        await self.wait_healthy()
        leader = await asyncio.to_thread(gather_leaders, self.api)
        hosts = self.lab.spec.cluster().hosts
        self._failing_zone = zone = next(host.zone for host in hosts if host.name == leader)
        gateway = next(host.name for host in hosts if host.zone == zone and Role.GATEWAY in host.roles)
        move = {"router": (await self.begin(phases)).router, "to": gateway}
        await asyncio.to_thread(retry, lambda: self.api.post("/v1/gateways/move", move), OvenbirdError, READY_S, 1.0)

    @property
    def current_testbed(self) -> Testbed:
        """The testbed. Valid only after `begin`."""
        assert self.testbed is not None
        return self.testbed

    async def wait_healthy(self) -> None:
        """Wait until the cluster reports healthy. Raises `Timeout` with the reasons."""
        await wait_until_healthy(self.lab, self.api, READY_S)

    async def end(self, phases: Phases) -> list[str]:
        """Delete the drill's writes, and return any other leftovers besides the testbed."""
        with phases.measure("clean up"):
            await asyncio.to_thread(testbeds.delete_written_ports, self.api)
            return await asyncio.to_thread(residue, self.lab, self.api, kept=self._testbed_resources)

    async def close(self) -> list[str]:
        """Heal all faults, remove the testbed, and return any resources that remain."""
        await asyncio.to_thread(lab_faults.heal, self.lab)
        self.testbed = None
        await asyncio.to_thread(testbeds.tear_down, self.api)
        return await asyncio.to_thread(residue, self.lab, self.api)

    def _prepare(self, idle: bool) -> Testbed:
        computes = [
            host.name
            for host in self.lab.spec.cluster().hosts
            if Role.COMPUTE in host.roles and host.zone != self._failing_zone
        ]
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
    """Gracefully restart the agent that runs the active controller. Its daemons keep running."""
    with contextlib.suppress(OvenbirdError):
        leader = (api.get("/v1/status").get("controller") or {}).get("leader")
        node = lab.node(str(leader))
        if "agent" in node.pids():
            restart_agent(node)


def gather_leaders(api: Api) -> str:
    """Return the leader of SB, after trying to make it lead all databases. A leader chooses its successor itself."""
    for _ in range(4):
        leaders = {name: str(one.get("leader")) for name, one in api.get("/v1/status")["databases"].items()}
        for other in set(leaders.values()) - {leaders["sb"]}:
            with contextlib.suppress(OvenbirdError):
                api.post("/v1/hosts/move-leader", {"host": other})
    return leaders["sb"]


def heal_leftovers(lab: Lab, api: Api, progress: Progress, *, tear_down: bool = True) -> None:
    """Heal the faults left by an earlier run. With `tear_down`, also remove its testbed if the API is reachable."""
    for fault in lab_faults.heal(lab):
        progress(f"healed a fault left by an earlier run: {fault.describe()}")
    lab.up()
    if tear_down:
        with contextlib.suppress(OvenbirdError):
            testbeds.tear_down(api)


async def wait_until_healthy(lab: Lab, api: Api, timeout_s: float) -> None:
    """Wait until the cluster reports healthy. Raises `Timeout` with the reasons."""
    async for _ in async_attempts(timeout_s, STATUS_POLL_S):
        evidence = "the API did not respond"
        with contextlib.suppress(OvenbirdError):
            status = await asyncio.to_thread(api.get, "/v1/status", timeout_s=5.0)
            if status.get("verdict") == "healthy":
                return
            evidence = "; ".join(str(reason["message"]) for reason in status.get("reasons", ())[:5])
    raise Timeout(f"the cluster is not healthy after {timeout_s:g} s", subject=lab.name, evidence=evidence)
