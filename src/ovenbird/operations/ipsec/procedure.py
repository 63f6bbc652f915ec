"""`ovenbird ipsec enable` and `disable`: moves the Cluster's `ipsec` through its stages (`plan.ipsec.stages`)."""

import time
from collections.abc import Awaitable, Callable

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store import history
from ovenbird.controller.store.proposals import is_machine
from ovenbird.model.cluster import IpsecStage
from ovenbird.model.errors import Problem
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.model.objects.kinds import Key
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.model.replies import Progress
from ovenbird.model.reports.facts import HostFacts
from ovenbird.operations.cluster_wide import ClusterWideProcedure, announcement, not_started
from ovenbird.operations.records import READY_S, Records
from ovenbird.plan.ipsec.guest_mtu import LEASE_S, guest_problems
from ovenbird.plan.ipsec.stages import OUTCOMES, STEP_TEXTS, cluster_problems, next_step, remaining_steps
from ovenbird.plan.operations.progress import Advanced, Finished, Requirements, Step


def may_be_switching(service: ControllerService) -> bool:
    """Whether encryption is being turned on or off, or that is not known."""
    activities = (operation.activity for operation in Records(service).all() if operation.is_open)
    return not service.store.synced or Activity.SWITCH_IPSEC in activities


class SwitchIpsec(ClusterWideProcedure):
    """Turns the encryption of tunnels on or off. An abort takes the same steps in the other direction."""

    async def request(
        self, target: IpsecStage, check_hosts: Callable[[], Awaitable[list[Problem]]], *, dry_run: bool, force: bool
    ) -> Operation | Progress:
        """Start or join the operation, unless there is nothing to do or this is a dry run. Raises Refused."""
        await self.service.store.ready(READY_S)
        kind = Kind.ENABLE_IPSEC if target is IpsecStage.ON else Kind.DISABLE_IPSEC
        arguments = {"force": True} if force and target is IpsecStage.OFF else {}
        request = Operation(kind=kind, activity=Activity.SWITCH_IPSEC, arguments=arguments)
        if (running := self.records.running(request)) is not None:
            return not_started(f"the {running.title} is in progress: operation {running.id}") if dry_run else running
        self.records.check_conflicts(request.activity)
        stage, cluster, chassis = IpsecStage(self._settings().ipsec), self.service.cluster, self._chassis()
        if stage is target:
            return not_started(OUTCOMES[target], is_over=True)
        if target is IpsecStage.ON:
            problems = list(cluster_problems(cluster, chassis, self.service.sb.chassis()))
            problems += () if force or stage.encrypts else await self._guest_problems()
            self.records.require(Requirements(reporting=[host.name for host in cluster.hosts]), problems)
            self.records.require(Requirements(), await check_hosts() if stage is IpsecStage.OFF else ())
        elif not force:
            hint = "start it, or add --force, which cuts off the host's tunnels until its agent is back"
            silent = [name for name, facts in chassis.items() if facts is None]
            problems = [
                Problem(message="its agent is not reporting", kind="Host", name=name, hint=hint) for name in silent
            ]
            self.records.require(Requirements(), problems)
        if dry_run:
            heading = f"the preflight checks passed; {len(chassis)} chassis would take these steps together:"
            steps = list(remaining_steps(stage, target))
            return not_started("\n  ".join((heading, *steps))) | {"steps": steps}
        return await self.records.start(request)

    async def advance(self, operation: Operation) -> Step:
        """Run the next step."""
        enables = (operation.kind is Kind.ENABLE_IPSEC) != (operation.state is State.ABORTING)
        settings, chassis = self._settings(), self._chassis()
        stage = IpsecStage(settings.ipsec)
        if operation.arguments.get("force"):
            chassis = {name: facts for name, facts in chassis.items() if not self.records.is_silent(name)}
        step = next_step(stage, IpsecStage.ON if enables else IpsecStage.OFF, chassis)
        if isinstance(step, Finished):
            return Finished(
                step.text if operation.state is State.ABORTING else "", not_started(step.text, is_over=True)
            )
        if not isinstance(step, IpsecStage):
            return step
        if (announced := announcement(operation, STEP_TEXTS[stage, step])) is not None:
            return announced
        changed = settings.model_copy(update={"ipsec": step.value})
        await self.service.store.apply([Document("Cluster", self.service.cluster.name, changed)])
        return Advanced("")

    async def _guest_problems(self) -> list[Problem]:
        store, mtu = self.service.store, self._settings().underlay_mtu
        since_ms = 1000 * (time.time() - LEASE_S)
        revisions = [event.revision for event in store.state.events if event.revision and event.at_ms > since_ms]
        earlier = []
        if revisions:
            key = Key("Cluster", self.service.cluster.name)
            earlier = await history.earlier_values(store.client, key, min(revisions), timeout_s=READY_S)
        recent_mtu = max([mtu, *(one.spec.underlay_mtu for one in earlier if isinstance(one.spec, Settings))])
        machines = [attachment.port for attachment in store.attachments() if is_machine(attachment)]
        running, nb = self.service.running.now(), self.service.nb.index
        return list(guest_problems(running, machines, store.inventory, nb, underlay_mtu=mtu, recent_mtu=recent_mtu))

    def _settings(self) -> Settings:
        return self.service.store.inventory.spec(Settings, self.service.cluster.name) or Settings()

    def _facts(self, name: str) -> HostFacts | None:
        node = self.service.store.state.nodes.get(name)
        return node.facts if node is not None and self.records.is_reporting(name) else None

    def _chassis(self) -> dict[str, HostFacts | None]:
        return {host.name: self._facts(host.name) for host in self.service.cluster.hosts if host.is_chassis}
