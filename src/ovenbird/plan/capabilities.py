"""The features of the running OVN and Open vSwitch versions, and what Ovenbird provides in their place. Pure.

Only this module knows how versions differ; other code uses `Capabilities` and `Internals`. OVN's capabilities are
derived from the NB schema version. The schema is converted only after every host has the newer OVN, so all hosts
support what it implies.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Enum

from ovenbird.model.versions import as_numbers, is_older

NB_SCHEMAS = {"23.09": "7.1.0", "24.03": "7.3.0", "24.09": "7.6.0", "25.03": "7.11.0", "26.03": "7.18.0"}
"""OVN release -> its NB schema version (ovn-nb.ovsschema)."""


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The OVN features that all hosts support."""

    nb_schema: str = ""
    """The schema version of NB. "" if NB has not been read yet, in which case no newer feature is assumed."""

    def is_at_least(self, release: str) -> bool:
        """Whether OVN is the given release or newer."""
        return bool(self.nb_schema) and not is_older(self.nb_schema, NB_SCHEMAS[release])

    @property
    def supports_ipv6_affinity(self) -> bool:
        """Whether load balancers can select a target by the client's IPv6 address."""
        return self.is_at_least("25.03")

    @property
    def proxies_neighbor_discovery(self) -> bool:
        """Whether the option `arp_proxy` takes IPv6 addresses."""
        return self.is_at_least("23.09")

    @property
    def arp_proxy_answers_localnet(self) -> bool:
        """Whether `arp_proxy` makes all hosts answer ARP on a VLAN. 26.03.2 has the fix, but the same schema."""
        return self.is_at_least("23.09") and not is_older(NB_SCHEMAS["26.03"], self.nb_schema)

    @property
    def separates_nat_zones(self) -> bool:
        """Whether a distributed router's SNAT no longer translates the replies of a removed load balancer target."""
        return self.is_at_least("23.09")

    @property
    def answers_edns(self) -> bool:
        """Whether internal DNS answers queries with EDNS. 23.03.3 does too, but 23.03.1 has the same schema."""
        return self.is_at_least("24.03")

    @property
    def supports_qos_mark(self) -> bool:
        """Whether a QoS rule can set the packet mark."""
        return self.is_at_least("24.03")

    @property
    def supports_zone_limits(self) -> bool:
        """Whether a port or router can have the option `ct-zone-limit`."""
        return self.is_at_least("24.09")

    @property
    def marks_dns_responses(self) -> bool:
        """Whether only packets from the DNS responder are exempt from ACLs, instead of all from UDP port 53."""
        return self.is_at_least("25.03")

    @property
    def migrates_trunks(self) -> bool:
        """Whether the ports in a trunk follow the `requested-chassis` of their parent."""
        return self.is_at_least("25.03")

    @property
    def recirculates_nat_more_often(self) -> bool:
        """Whether a distributed router's NAT alone can reach the userspace datapath's limit. Measured on 25.03."""
        return self.is_at_least("25.03")

    @property
    def needs_tag_request(self) -> bool:
        """Whether ovn-northd may clear a `tag` that has no `tag_request`. 26.03.2 does; 26.03.0 has the same schema."""
        return self.is_at_least("26.03")


BASELINE = Capabilities()


NEWEST_TESTED = {"OVN": "26.09", "Open vSwitch": "4.0"}


def untested_releases(ovn: str, openvswitch: str) -> Iterator[str]:
    """Yield a warning for each of these versions that belongs to a release after the tested ones."""
    for (name, newest), version in zip(NEWEST_TESTED.items(), (ovn, openvswitch), strict=True):
        if as_numbers(version)[:2] > as_numbers(newest):
            yield f"{name} {version} is newer than {newest}, the last release that this Ovenbird was tested with"


def may_start_clearing_tags(running: str, coming: str) -> bool:
    """Return whether an upgrade to the latest version of a release clears a `tag` that has no `tag_request`."""
    return is_older(running, "26.03.2") and bool(coming) and not is_older(coming, "26.03")


# The internals that all known releases share. `plan.chassis.assumptions` verifies them on each host.
INGRESS_TABLE = 8
"""The first table of the logical ingress pipeline (ovn-architecture(7))."""
ACL_HINT_BITS = (8, 10)
"""ovn-northd's hints "allow" and "block" in reg0."""
NEIGHBOR_FOUND = "NXM_NX_REG10[6]"
NAT_STAGES = ("lr_out_snat", "lr_in_dnat", "ls_in_lb")
"""The pipeline stages (ovn-northd(8)) whose flows start a translation."""
DROP_COUNTERS = {
    "drop_action_too_many_resubmit": "over 4096 resubmit actions",
    "datapath_drop_recirc_error": "Max recirculation depth exceeded",
}
DROP_LOG = r"over \d+ resubmit actions|over max translation depth \d+|resubmits yielded over 64 kB of \w+"
SHORT_SESSION_LOG = r"\d+ flow_mods in the last [0-5] s"
"""ovs-vswitchd logs a client's changes when it disconnects, and otherwise after 10 s at the earliest."""


@dataclass(frozen=True, slots=True)
class Internals:
    """What differs between versions of ovn-controller. The NB schema cannot tell, because it lags during upgrades."""

    version: str = ""
    """That of the running daemon; "" until it has responded."""

    def _is_at_least(self, version: str) -> bool:
        return as_numbers(self.version) >= as_numbers(version)

    @property
    def neighbor_tables(self) -> tuple[int, int]:
        """The OpenFlow tables of `get_arp` and `lookup_arp`."""
        return (90, 91) if self._is_at_least("26.09") else (66, 67)

    @property
    def needs_marked_routes(self) -> bool:
        """Whether marked DNS queries may enter tunnels. 24.03 still meets them during an upgrade."""
        return not self._is_at_least("25.03")

    @property
    def clears_flows_early(self) -> bool:
        """Whether it needs `ovn-ofctrl-wait-before-clear`."""
        return not self._is_at_least("25.09")

    @property
    def sets_zone_limits(self) -> bool:
        """Whether it writes `ct-zone-limit` to conf.db. Open vSwitch then refuses all limits from ovs-dpctl(8)."""
        return self._is_at_least("24.09")

    @property
    def has_copyable_flows(self) -> bool:
        """Whether the flows of a prepared takeover have been compared with those that this release installs."""
        return as_numbers(self.version)[:2] in map(as_numbers, ("23.03", "25.03"))

    @property
    def omits_bridged_redirects(self) -> bool:
        """Whether it needs a recompute after a restart for routers with `redirect-type=bridged`."""
        return not self._is_at_least("26.03.2")


def listener_dscp(openvswitch: str) -> int:
    """Return the DSCP that this version of ovsdb-server sets on listeners given on its command line."""
    return 0 if is_older(openvswitch, "3.3") else 48


def keeps_stale_megaflows(openvswitch: str) -> bool:
    """Return whether this version's userspace datapath can keep old actions in a megaflow that overlaps another."""
    return is_older(openvswitch, "3.1.3")


class UpstreamFault(Enum):
    """A fault of some versions: the first affected version of each branch, and those that fix it."""

    STRAY_REFRESHES = ("24.03.6", "24.09.3", "25.03.0"), ("24.03.8", "25.03.3", "25.09.3")
    DHCPV6_LENGTHS = ("0",), ("24.03.8", "25.03.3", "25.09.3", "26.03.1")
    METER_LOOP = ("0",), ("3.2.6", "3.3.6", "3.4.4", "3.5.2")
    LEFTOVER_METERS = ("0",), ("3.3.7", "3.4.5", "3.5.3", "3.6.1")
    NO_EARLY_HANDLERS = ("3.1.0",), ("3.1.1",)

    def first_in(self, versions: Iterable[str]) -> tuple[str, str] | None:
        """Return the oldest of these versions that has the fault, and the next one that fixes it."""
        firsts, fixes = self.value
        for version in sorted(filter(as_numbers, versions), key=as_numbers):
            branch = as_numbers(version)[:2]
            first = next((one for one in firsts if as_numbers(one)[:2] == branch), firsts[0])
            later_fixes = [fix for fix in fixes if as_numbers(fix)[:2] >= branch]
            if not is_older(version, first) and later_fixes and is_older(version, later_fixes[0]):
                return version, later_fixes[0]
        return None


class Provider(Enum):
    """The component that provides a feature."""

    OVN = "ovn"
    OVENBIRD = "ovenbird"
    NOBODY = "nobody"


@dataclass(frozen=True, slots=True, kw_only=True)
class Feature:
    """A feature that older OVN versions lack."""

    what: str
    since: str
    """The first OVN release that has the feature."""
    left_over: str = ""
    """What that release still lacks, so that Ovenbird continues to provide the feature."""
    instead: Provider = Provider.OVENBIRD
    """The provider if OVN does not have the feature."""


FEATURES = (
    Feature(what="IPv6 addresses for internal load balancers", since="23.09", instead=Provider.NOBODY),
    Feature(what="load balancer affinity for IPv6 clients", since="25.03", instead=Provider.NOBODY),
    Feature(
        what="refresh MAC bindings of external neighbors",
        since="23.09",
        left_over="OVN needs MAC binding aging for this, which also removes bindings that still work",
    ),
    Feature(
        what="repeat gateway announcements (GARP, NA)",
        since="23.09",
        left_over="OVN starts a second late and covers only IPv4",
    ),
    Feature(what="advertise routes by BGP", since="25.03", left_over="OVN also needs a BGP daemon for this"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class FeatureSupport:
    """The provider of a feature in this cluster, and the reason if it is not OVN."""

    what: str
    by: Provider
    why: str = ""


def feature_support(capabilities: Capabilities) -> Iterator[FeatureSupport]:
    """Yield the provider of each feature. Yield nothing if NB has not been read yet."""
    for feature in FEATURES if capabilities.nb_schema else ():
        if not capabilities.is_at_least(feature.since):
            yield FeatureSupport(what=feature.what, by=feature.instead, why=f"requires OVN {feature.since} or later")
        elif feature.left_over:
            yield FeatureSupport(what=feature.what, by=Provider.OVENBIRD, why=feature.left_over)
        else:
            yield FeatureSupport(what=feature.what, by=Provider.OVN)
