"""MTU calculations, and the context that compilation needs in addition to the desired state.

Workloads' packets cross the underlay in Geneve, where oversized packets are dropped silently. DHCP therefore advertises
the smaller MTU, and routers answer packets that are still too large with ICMP "fragmentation needed"
(`options:gateway_mtu`, ovn-nb(5)).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.addresses import PHYSICAL_MTU, geneve_mtu
from ovenbird.model.cluster import SAME_NAMES, ChassisNames
from ovenbird.model.objects.kinds import ExternalNetwork, Network, Router
from ovenbird.model.reports.load_balancers import Exclusion
from ovenbird.plan.capabilities import BASELINE, Capabilities
from ovenbird.plan.objects.rows import Placement

IPV6_MIN_MTU = 1280
"""The minimum IPv6 MTU (RFC 8200 section 5). A router cannot report less."""
VLAN_TAG_BYTES = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class CompileContext:
    """The placement of routers on gateways, the underlay MTU, the holders of virtual IPs, and OVN's features."""

    placement: Placement = field(default_factory=Placement)
    underlay_mtu: int = 1500
    announced: Mapping[str, str] = field(default_factory=dict)
    """Virtual IP -> the holder that announced it last."""
    excluded: Mapping[str, frozenset[Exclusion]] = field(default_factory=dict)
    """Load balancer -> the targets that its clients cannot reach."""
    arrived: frozenset[str] = frozenset()
    """The ports whose guests have migrated to the second of their hosts."""
    capabilities: Capabilities = BASELINE
    """They change only when NB's schema is converted. The next audit then updates the rows."""
    names: ChassisNames = SAME_NAMES
    manages_foreign_routers: bool = False

    @property
    def tunnel_mtu(self) -> int:
        """The largest IP packet that fits through a tunnel."""
        return geneve_mtu(self.underlay_mtu)


def is_bridged(router: Router | None) -> bool:
    """Whether hosts send a router's outbound traffic to its gateway without a tunnel."""
    return router is not None and router.gateways.redirect == "bridged"


def is_tunnelled(spec: Network, router: Router | None) -> bool:
    """Whether any traffic of a network that is attached to this router may pass through a Geneve tunnel."""
    return spec.physnet is None or not (router is None or is_bridged(router))


def network_mtu(spec: Network, router: Router | None, context: CompileContext) -> int:
    """Return the MTU that is advertised to the network's workloads."""
    if not is_tunnelled(spec, router):
        return spec.mtu or PHYSICAL_MTU
    return context.tunnel_mtu if spec.mtu is None else min(spec.mtu, context.tunnel_mtu)


def internal_gateway_mtu(spec: Network, router: Router | None, context: CompileContext) -> int | None:
    """Return `gateway_mtu` for a router's port in a network, or None if no larger packet can arrive there.

    Only a network with a smaller declared MTU than the others needs it. The check costs a flow lookup per packet, and
    ovn-northd applies it in both directions.
    """
    if not is_tunnelled(spec, router):
        return _gateway_mtu(spec.mtu, spec.vlan) if spec.mtu else None
    mtu = network_mtu(spec, router, context)
    return _gateway_mtu(mtu, spec.vlan) if mtu < context.tunnel_mtu else None


def external_gateway_mtu(spec: ExternalNetwork, router: Router | None, context: CompileContext) -> int | None:
    """Return `gateway_mtu` for a router's gateway port, or None if the MTU is the same on both sides.

    Inbound packets can be as large as the external MTU and must fit a tunnel. Outbound packets can be as large as the
    tunnel MTU, which exceeds the external MTU with a jumbo underlay or a small provider link. The smaller of the two
    works in both directions. Without a tunnel on the path, networks that declare an MTU enforce it at their own router
    ports.
    """
    if is_bridged(router):
        return _gateway_mtu(spec.mtu, spec.vlan) if spec.mtu != PHYSICAL_MTU else None
    return _gateway_mtu(min(spec.mtu, context.tunnel_mtu), spec.vlan) if spec.mtu != context.tunnel_mtu else None


def _gateway_mtu(mtu: int, vlan: int | None) -> int:
    """Return the `gateway_mtu` that passes packets of `mtu` bytes and answers larger ones with an ICMP error.

    Next to a localnet port with `tag_request`, ovn-northd allows for a VLAN tag that the packet does not have when it
    is measured. Packets up to 4 bytes too large would pass the check and then be dropped without an ICMP error.
    """
    if vlan is None:
        return mtu
    return max(mtu - VLAN_TAG_BYTES, IPV6_MIN_MTU) if mtu >= IPV6_MIN_MTU else mtu - VLAN_TAG_BYTES
