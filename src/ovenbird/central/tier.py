"""What the agent needs of a central host's database tier, in either mode."""

from collections.abc import Mapping
from typing import Protocol

from ovenbird.central.databases.disks import Disks
from ovenbird.central.databases.firewall import PortFilter
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.records.clients import DatabaseClient
from ovenbird.model.reports.facts import HostFacts, MemberReport
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.supervisor import DaemonSupervisor


class DatabaseServer(Protocol):
    """One database on this host."""

    spec: DaemonSpec

    async def run(self) -> None:
        """Supervise the server until cancelled."""

    async def status(self) -> RaftStatus:
        """Return its state. Raises `OvsdbError` or `OSError` if it cannot be queried."""

    def report(self, status: RaftStatus) -> MemberReport:
        """Return its entry in the host report."""


class Tier(Protocol):
    """Three database servers and ovn-northd. Each `run_*` method is a task that can fail and restart independently."""

    disks: Disks
    northd: DaemonSupervisor
    port_filter: PortFilter
    served_clients: tuple[DatabaseClient, ...]

    @property
    def members(self) -> Mapping[Database, DatabaseServer]:
        """The servers."""

    @property
    def northd_is_wanted(self) -> bool:
        """Whether ovn-northd should run here."""

    @property
    def open_to_all(self) -> str:
        """The error that gives other hosts too much write access here, or "" if there is none."""

    def completed(self, facts: HostFacts) -> HostFacts:
        """Add what is particular to this mode to a host report."""

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other hosts."""

    async def run_northd(self) -> None:
        """Supervise ovn-northd while it is wanted."""

    async def run_upkeep(self) -> None:
        """Maintain the databases."""

    async def transfer_all_leadership(self) -> None:
        """Prepare the host's shutdown."""
