"""Drops the packets of a host's Geneve tunnels, and no others. The block expires unless it is renewed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from ovenbird.host.wire.bridge_flows import ANY_OPENFLOW
from ovenbird.process.command import run
from ovenbird.process.system.ruleset import ManagedTable

GENEVE_PORT = 6081
LIFETIME_S = 10
"""The block expires after this time, so the tunnels open even if the agent dies."""
COOKIE = "0x6f76656e"
TABLE = ("inet", "ovenbird_tunnels")


@dataclass(frozen=True, slots=True)
class FlowBlock:
    """Blocks with OpenFlow on the bridge that has the host's address: the userspace datapath bypasses netfilter."""

    bridge: str
    """The bridge's management socket."""

    async def block(self, but: Iterable[str] = ()) -> None:
        """Block all tunnels except those to these addresses. Raises `OvenbirdError`."""
        match = f"cookie={COOKIE},hard_timeout={LIFETIME_S},udp,tp_dst={GENEVE_PORT}"
        flows = [f"{match},priority=65000,actions=drop"]
        flows += [
            f"{match},priority=65001,{field}={one},actions=NORMAL" for one in but for field in ("nw_src", "nw_dst")
        ]
        await run("ovs-ofctl", ANY_OPENFLOW, "add-flows", self.bridge, "-", stdin="\n".join(flows) + "\n", timeout_s=5)

    async def open(self) -> None:
        """Remove the block. Raises `OvenbirdError`."""
        await run("ovs-ofctl", ANY_OPENFLOW, "del-flows", self.bridge, f"cookie={COOKIE}/-1", timeout_s=5)


class FilterBlock:
    """Blocks the kernel's tunnels with nftables. BFD needs both directions, so filtering input is enough."""

    async def block(self, but: Iterable[str] = ()) -> None:
        """Block all tunnels except those to these addresses. Raises `OvenbirdError`."""
        lines = (
            f"set ports {{ type inet_service; flags timeout; elements = {{ {GENEVE_PORT} timeout {LIFETIME_S}s }}; }}",
            "chain input {",
            "type filter hook input priority filter; policy accept;",
            *(f"ip saddr {address} accept" for address in but),
            "udp dport @ports drop",
            "}\n",
        )
        await ManagedTable(*TABLE).ensure("\n".join(lines))

    async def open(self) -> None:
        """Remove the block. Raises `OvenbirdError`."""
        await ManagedTable(*TABLE).drop()
