"""Finds the running guests whose MTU may leave no room for ESP. Pure.

No host can read a guest's MTU. A guest with a larger one works until the tunnels are encrypted, and its TCP transfers
then hang without an ICMP error.
"""

from collections.abc import Collection, Iterator

from ovenbird.model.errors import Problem
from ovenbird.model.objects.kinds import Network, Port, Router
from ovenbird.model.problems import first_few
from ovenbird.plan.northbound.dhcp import DHCP_LEASE_S
from ovenbird.plan.northbound.view import NbView
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext, network_mtu
from ovenbird.plan.workloads.inventory import Kind, WorkloadInventory

LEASE_S = DHCP_LEASE_S
"""A guest may keep the old MTU for this long after a change."""
_FORCE = "add --force once they have it: `ovenbird docs encrypt-tunnels#mtu`"


def guest_problems(
    running: WorkloadInventory,
    machines: Collection[str],
    view: InventoryView,
    nb: NbView,
    *,
    underlay_mtu: int,
    recent_mtu: int,
) -> Iterator[Problem]:
    """Yield the guests that may lose full-size packets.

    `machines` has the ports that are attached with `--interface`, and `recent_mtu` is the largest `underlay_mtu` of the
    last `LEASE_S`.
    """
    now, before = CompileContext(underlay_mtu=underlay_mtu), CompileContext(underlay_mtu=recent_mtu)
    foreign = {one.port for one in running.workloads() if one.kind is Kind.FOREIGN and not one.physnets}
    if too_large := sorted(port for port in foreign if _advertised_mtu(port, nb) > now.tunnel_mtu):
        yield Problem(
            message=f"another system gives {first_few(too_large)} an MTU above {now.tunnel_mtu}",
            hint=f"lower the MTU of their networks there, renew their leases, and {_FORCE}",
        )
    if recent_mtu > underlay_mtu:
        guests = {*machines, *(one.port for one in running.workloads() if one.kind is Kind.GUEST)}
        outdated = {port for port in guests if _mtu(port, view, before) > _mtu(port, view, now)}
        if ports := sorted((outdated | foreign).difference(too_large)):
            yield Problem(
                message=f"underlay_mtu was lowered less than {LEASE_S // 3600} hours ago, so {first_few(ports)} may "
                f"still have an MTU above {now.tunnel_mtu}",
                hint=f"wait, or give them the new MTU and {_FORCE}",
            )


def _mtu(port: str, view: InventoryView, context: CompileContext) -> int:
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    return network_mtu(network, view.spec(Router, network.router), context) if network else 0


def _advertised_mtu(port: str, nb: NbView) -> int:
    """Return the MTU in a port's DHCP options, or 0."""
    for row in nb.named("Logical_Switch_Port", port):
        options = nb.row("DHCP_Options", row.columns.get("dhcpv4_options") or "")
        if options and (mtu := options.columns["options"].get("mtu", "")).isdecimal():
            return int(mtu)
    return 0
