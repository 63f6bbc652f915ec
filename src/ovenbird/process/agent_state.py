"""State that all tasks of an agent share: the pause of repairs, and the daemons that it withholds."""

import asyncio
import time

from ovenbird.model.records.pause import is_in_effect
from ovenbird.model.reports.facts import Withheld

POLL_S = 0.5


class RepairPause:
    """A period during which the agent repairs nothing.

    The pause expires by the local clock, even if the databases are unreachable.
    """

    def __init__(self) -> None:
        self.since_s = self.until_s = 0
        """Unix seconds."""
        self.is_suspended = False
        """Whether this host must repair itself before it could learn that the pause has ended."""

    @property
    def is_active(self) -> bool:
        """Whether the pause is in effect."""
        return is_in_effect(self.since_s, self.until_s, time.time()) and not self.is_suspended

    async def wait_until_over(self) -> None:
        """Return when the pause is over."""
        while self.is_active:
            await asyncio.sleep(POLL_S)


repair_pause = RepairPause()

withheld: dict[str, Withheld] = {}
"""The daemons that this agent has stopped or does not start, by name. The API reads them directly, because a host
without its databases cannot report."""
stalled_disks: dict[str, str] = {}
"""The entries of `HostFacts.disks` that the API reads directly, for the same reason."""
