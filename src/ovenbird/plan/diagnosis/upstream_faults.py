"""Names the faults of the running OVN and Open vSwitch that this configuration can meet. Pure.

docs/reference/upstream-fixes.md lists them, with those that Ovenbird avoids.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from ovenbird.model.problems import first_few
from ovenbird.plan.capabilities import UpstreamFault
from ovenbird.plan.diagnosis.topology import Weakness, warning
from ovenbird.plan.northbound.diff import MAC_BINDING_AGING
from ovenbird.plan.northbound.view import NbIndex

SAFE_METERS = 1000
_SEE = "see `ovenbird docs upstream-fixes`"


def upstream_findings(nb: NbIndex, ovn: Collection[str], kernel_switches: Collection[str]) -> Iterator[Weakness]:
    """Yield the findings, given the versions of OVN, and of Open vSwitch on the hosts with the kernel datapath."""
    routers = (row.columns for row in nb.rows("Logical_Router").values())
    yield from aging_findings({row["name"]: row["options"] for row in routers}, ovn)

    servers = sorted(row.columns["cidr"] for row in nb.rows("DHCP_Options").values() if ":" in row.columns["cidr"])
    if servers and (found := UpstreamFault.DHCPV6_LENGTHS.first_in(ovn)):
        message = f"with OVN {found[0]}, a DHCPv6 request in {first_few(servers)} can read memory of ovn-controller"
        hint = f"upgrade to OVN {found[1]} or later, or use SLAAC without `dhcp6` and `dns6`; {_SEE}"
        yield warning("release.dhcpv6", servers[0], message, hint)

    limits = sum(bool(row.columns["bandwidth"]) for row in nb.rows("QoS").values())
    if limits and (found := UpstreamFault.METER_LOOP.first_in(kernel_switches)):
        message = f"with Open vSwitch {found[0]}, a ping from behind a rate limit to another router can hang its host"
        hint = f"upgrade to Open vSwitch {found[1]} or later, or remove the rate limits; {_SEE}"
        yield warning("release.rate_limits", "QoS", message, hint)

    logged = sum(bool(row.columns["log"] and row.columns["meter"]) for row in nb.rows("ACL").values())
    meters = limits + logged + len(nb.rows("Logical_Router"))
    if meters > SAFE_METERS and (found := UpstreamFault.LEFTOVER_METERS.first_in(kernel_switches)):
        message = (
            f"a host may need {meters} meters: with more than {SAFE_METERS}, ovs-vswitchd {found[0]} has no meters"
            " after a restart"
        )
        hint = f"upgrade to Open vSwitch {found[1]} or later, or reboot a host instead of restarting it; {_SEE}"
        yield warning("release.meters", "Meter", message, hint)


def aging_findings(routers: Mapping[str, Mapping[str, str]], ovn: Iterable[str]) -> Iterator[Weakness]:
    """Warn about MAC binding aging, given the options of each router by name, and the versions of OVN."""
    aging = sorted(name for name, options in routers.items() if _has_aging(options))
    if aging and (found := UpstreamFault.STRAY_REFRESHES.first_in(ovn)):
        message = (
            f"MAC binding aging is on for {first_few(aging)}: with OVN {found[0]}, hosts that do not serve a router"
            " then send ARP requests from its MAC address, and the switches send its traffic to them"
        )
        hint = (
            f"upgrade to OVN {found[1]} or later, or remove `options:{MAC_BINDING_AGING}` from each Logical_Router;"
            f" in Neutron, set `[ovn] {MAC_BINDING_AGING} = 0`"
        )
        yield warning("router.mac_binding_aging", aging[0], message, hint)


def _has_aging(options: Mapping[str, str]) -> bool:
    # The option is a list of thresholds, each of which may follow a prefix (ovn-nb(5)).
    return any(entry.rpartition(":")[2].strip(" 0") for entry in options.get(MAC_BINDING_AGING, "").split(";"))
