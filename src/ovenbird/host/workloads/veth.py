"""Creates and configures the veth pair between br-int and a network namespace, for attachments and for containers."""

from dataclasses import dataclass
from pathlib import Path

from ovenbird.host.switch.link import give_to_userspace, has_interface
from ovenbird.plan.objects.port_settings import PortSettings
from ovenbird.process.command import CommandFailed, run

_METRIC6 = 100
"""Below that of the routes from router advertisements."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Veth:
    """A veth pair."""

    host_end: str
    inner: str
    """The name of the workload's end."""
    namespace: Path | None
    """None leaves that end down on the host, for an engine that moves it itself."""

    async def create(self, settings: PortSettings, *, is_userspace: bool) -> None:
        """Create or complete the pair. The host's end stays down until `set_up`."""
        link = ("address", settings.mac, "mtu", str(settings.mtu))
        if not has_interface(self.host_end):
            place = ("netns", str(self.namespace)) if self.namespace else ()
            peer = ("peer", "name", self.inner, *link, *place)
            await run("ip", "link", "add", self.host_end, "mtu", str(settings.mtu), "type", "veth", *peer)
        if self.namespace:
            await self._configure("link set lo up", f"link set dev {self.inner} {' '.join(link)} up")
        if is_userspace:
            # Unlike the kernel datapath, ovs-vswitchd does not add checksums.
            await run(*self._enter, "ethtool", "-K", self.inner, "tx", "off")
            await give_to_userspace(self.host_end)

    async def add_address(self, address: str, gateway: str) -> None:
        """Add an address with its prefix length, and a default route behind those of the namespace's other links."""
        lines = [f"address add {address} dev {self.inner}{' nodad' if ':' in address else ''}"]
        if gateway:
            # IPv6 would join routes of the same metric into one with several next hops.
            metric = f" metric {_METRIC6 + _number_of(self.inner)}" if ":" in address else ""
            lines.append(f"route append default via {gateway} dev {self.inner}{metric}")
        await self._configure(*lines)

    async def set_up(self) -> None:
        """Set the host's end up, which marks the pair as complete."""
        await run("ip", "link", "set", self.host_end, "up")

    @property
    def _enter(self) -> tuple[str, ...]:
        return ("nsenter", f"--net={self.namespace}") if self.namespace else ()

    async def _configure(self, *lines: str) -> None:
        await run(*self._enter, "ip", "-batch", "-", stdin="\n".join(lines) + "\n")


def _number_of(interface: str) -> int:
    return int(interface[len(interface.rstrip("0123456789")) :][-4:] or 0)


async def delete_veth(host_end: str) -> None:
    """Delete a pair. It is no error if it is gone, or goes with its namespace meanwhile."""
    try:
        if has_interface(host_end):
            await run("ip", "link", "delete", host_end)
    except CommandFailed:
        if has_interface(host_end):
            raise
