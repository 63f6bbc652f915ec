"""The ports of a host's Open vSwitch: those that it has, and those that workloads have asked for."""

from collections.abc import Callable, Mapping

from ovenbird.host.switch.database import localnet_ports, view_of, workload_interfaces
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.ovsdb import Replica
from ovenbird.plan.chassis.switch import WantedPort, localnet_patch


class SwitchPorts:
    """`replica` returns the view of conf.db, or None before the first connection. `on_change` reports a request."""

    def __init__(self, replica: Callable[[], Replica | None], on_change: Callable[[], None]) -> None:
        self.attached: dict[str, WantedPort] = {}
        """The requested ports of workloads, by ownership tag."""
        self.absent: set[str] = set()
        """The ownership tags of the ports to remove."""
        self._replica = replica
        self._on_change = on_change

    def logical(self) -> set[str]:
        """Return the logical ports that this host forwards for: workload ports and localnet ports."""
        return {*filter(None, self.workloads()), *self.localnets()}

    def localnets(self) -> set[str]:
        """Return the localnet ports that ovn-controller has connected to this host's bridges."""
        replica = self._replica()
        return set(localnet_ports(replica) if replica is not None else ())

    def workloads(self) -> Mapping[str, str]:
        """Return the logical ports that are plugged in on this host, each with its interface name."""
        replica = self._replica()
        return workload_interfaces(replica) if replica is not None else {}

    def number(self, interface: str) -> int:
        """Return an interface's OpenFlow port number, or 0 if it has none yet."""
        replica = self._replica()
        rows = replica.table("Interface").values() if replica is not None else ()
        number = next((row["ofport"] for row in rows if row["name"] == interface), None)
        return number if isinstance(number, int) and 0 < number < 0xFF00 else 0

    def mac(self, interface: str) -> str:
        """Return an interface's own MAC address, or "" if it has none yet."""
        replica = self._replica()
        rows = replica.table("Interface").values() if replica is not None else ()
        return next((row["mac_in_use"] or "" for row in rows if row["name"] == interface), "")

    def patch_number(self, localnet: str) -> int:
        """Return the OpenFlow port number of a localnet port's patch on the provider bridge, or 0 if it has none."""
        return self.number(localnet_patch(localnet))

    def attach(self, port: WantedPort) -> None:
        """Request a workload's port on br-int."""
        self.absent.discard(port.mark)
        if self.attached.get(port.mark) != port:
            self.attached[port.mark] = port
            self._on_change()

    def attached_mtu(self, interface: str) -> int:
        """Return the MTU that an Attachment's interface should have; 0 for any other interface."""
        return next((port.mtu for port in self.attached.values() if port.name == interface), 0)

    def has(self, port: WantedPort) -> bool:
        """Return whether the Open vSwitch database has a workload's port on br-int."""
        replica = self._replica()
        bridge = view_of(replica).bridges.get(INTEGRATION_BRIDGE) if replica is not None else None
        there = bridge.ports.get(port.name) if bridge else None
        return there is not None and there.mark == port.mark

    def detach(self, mark: str) -> None:
        """Request the removal of the port with this ownership tag."""
        self.attached.pop(mark, None)
        if mark not in self.absent:
            self.absent.add(mark)
            self._on_change()
