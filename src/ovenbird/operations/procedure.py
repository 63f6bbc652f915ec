"""The interface between the runner and each kind of operation."""

from __future__ import annotations

from abc import ABC, abstractmethod

from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Operation
from ovenbird.operations.records import Records
from ovenbird.plan.operations.progress import Finished, Step


class Procedure(ABC):
    """The steps of one kind of operation. Instances keep no state: the agent may restart at any await."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self.service = service
        self.layout = layout
        self.records = Records(service)

    @abstractmethod
    async def step(self, operation: Operation) -> Step:
        """Run the next step, which follows from the record and the state of the cluster. It must be safe to repeat.

        `Refused` and `UserError` end the operation as failed. After any other error, the step is retried.
        """

    def check_abort(self, operation: Operation) -> None:  # noqa: B027 - most operations can always be aborted
        """Raise Refused if the operation is past the point at which it can be aborted safely."""

    async def abort_step(self, operation: Operation) -> Step:
        """Run the next step that returns the cluster to normal service after an abort."""
        return Finished("")

    def can_take_over(self, operation: Operation) -> bool:
        """Whether this host can continue an operation whose executor is down or has been removed."""
        return True

    def unrecorded(self) -> Operation | None:
        """Return the request for an operation that an older version has begun without a record, if there is one.

        Only the host that is to run it may return it.
        """
        return None
