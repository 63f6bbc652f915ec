"""What CA rotation, the migration to TLS and database conversion have in common."""

from abc import abstractmethod

from ovenbird.model.errors import Refused, UserError
from ovenbird.model.records.operations import Kind, Operation
from ovenbird.model.replies import Progress
from ovenbird.operations.runner import Procedure
from ovenbird.plan.operations.progress import Advanced, Step, Waiting

ANNOUNCED = "announced"
"""Key in the checkpoint: the latest change that was recorded before it was made."""
COMMITTED = "committed"
"""Key in the checkpoint: whether the operation has passed the point at which it can be aborted."""
TO_DECLARED_HOSTS = "declared hosts need a new cluster: `ovenbird docs cluster-file#move-to-declared-hosts`"
RESTARTING = Waiting("the agents are restarting")


class ClusterWideProcedure(Procedure):
    """An operation that takes the whole cluster through intermediate states, in which it must never end."""

    kind: Kind

    @abstractmethod
    async def advance(self, operation: Operation) -> Step:
        """Run the next step, also after an abort. Only a returned `Failed` ends the operation; errors are retried."""

    async def step(self, operation: Operation) -> Step:
        """Run the next step."""
        try:
            return await self.advance(operation)
        except (Refused, UserError) as error:
            return Waiting("; ".join((f"retrying: {error.message}", *(each.message for each in error.problems))))

    async def abort_step(self, operation: Operation) -> Step:
        """Run the next step of the rollback."""
        return await self.step(operation)

    def open_operation(self) -> Operation | None:
        """Return the open operation of this kind."""
        return next((each for each in self.records.all() if each.is_open and each.kind is self.kind), None)

    def is_central(self, name: str) -> bool:
        """Whether a host is still one of the cluster's central hosts, even if it is down."""
        return any(host.name == name for host in self.service.cluster.centrals)

    def check_not_begun_elsewhere(self, request: Operation, at: str) -> None:
        """Raise Refused if the operation was begun by another central host, and its record was ended by force."""
        if at != self.service.node and self.is_central(at):
            hint = f"run the same command on {at} to resume it; if {at} is permanently lost, remove it first"
            raise Refused(f"the {request.title} is in progress on {at}", code="busy", subject=at, hint=hint)


def announcement(operation: Operation, text: str, *, commits: bool = False) -> Advanced | None:
    """Return the step that records a change before it is made; None once it is recorded.

    A change of the configuration restarts this agent, possibly before it could record anything. And an abort must
    either come before a change that `commits` the operation, or be refused.
    """
    if operation.checkpoint.get(ANNOUNCED) == text:
        return None
    return Advanced(text, {ANNOUNCED: text, **({COMMITTED: True} if commits else {})})


def has_begun(operation: Operation) -> bool:
    """Whether an operation has announced a change."""
    return ANNOUNCED in operation.checkpoint


def not_started(text: str, *, is_over: bool = False) -> Progress:
    """Return the response to a dry run, or to a request that has nothing to do."""
    return {"text": text, "waits": False, "is_over": is_over}
