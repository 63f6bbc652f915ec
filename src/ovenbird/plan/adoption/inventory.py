"""What an adoption does with each setting of Open vSwitch, NB and SB: keep it, change it, or refuse. Pure.

The preview, the change and the rollback all come from `INVENTORY`. A setting that it does not name is kept. Whatever
the agent or the controller writes needs a rule here; tests/daemons/chassis/test_adoption.py checks that.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import cached_property
from ipaddress import AddressValueError, IPv4Address

from ovenbird.model.cluster import BFD_KEYS, INTEGRATION_BRIDGE, UNDERLAY_BRIDGE, Cluster, Host, Role
from ovenbird.model.errors import Problem
from ovenbird.plan.adoption.ovsdb_settings import FLOWS, NAME, ROOT, Setting, Values
from ovenbird.plan.chassis.controller_settings import CONFIRMATIONS, FLOW_BASED_TUNNELS, chassis_confirm, flow_based_key
from ovenbird.plan.chassis.controller_start import KEEP_FLOWS
from ovenbird.plan.chassis.switch import (
    MAPPINGS,
    MARK,
    OWN_MAPPINGS,
    STATIC_MARKS,
    Datapath,
    WantedBridge,
    WantedSwitch,
    keeping_flows,
    parse_mappings,
    usable_protocols,
    wanted_switch,
)

DIGEST_KEY = "ovenbird-adopted"
"""external_ids key of NB_Global in an adopted cluster: the `content_digest` of the NB that it began with."""
_IDS = "Open_vSwitch.external_ids"
_PLAIN_SWITCHING = re.compile(r"(cookie=\w+, )?(reset_counts )?(priority=\d+ )?actions=NORMAL")


class Treatment(Enum):
    """What happens to a setting."""

    KEPT = "kept"
    CHANGED = "changed"
    REFUSED = "refused"


@dataclass(frozen=True)
class Subject:
    """The settings that were found, and the host and cluster that they are to become."""

    found: Values
    cluster: Cluster
    host: Host

    def datapath_of(self, bridge: str) -> str:
        """Return the datapath of an existing bridge."""
        return self.found.get(Setting("Bridge", bridge, "datapath_type"), Datapath.SYSTEM.value)

    @cached_property
    def switch(self) -> WantedSwitch:
        """The configuration that the agent will maintain."""
        is_userspace = self.datapath_of(INTEGRATION_BRIDGE) == Datapath.NETDEV.value
        wanted = wanted_switch(self.cluster, self.host, Datapath.NETDEV if is_userspace else Datapath.SYSTEM)
        return keeping_flows(wanted, self.host)

    @cached_property
    def bridges(self) -> dict[str, WantedBridge]:
        """The existing bridges that the agent will manage: br-int and those of the uplinks."""
        names = {INTEGRATION_BRIDGE, *map(self.host.bridge, self.host.uplinks)}
        return {each.name: each for each in self.switch.bridges if each.name in names}

    @cached_property
    def new_bridges(self) -> list[str]:
        """The bridges that the agent will add."""
        return [each.name for each in self.switch.bridges if each.name not in self.bridges]

    @cached_property
    def new_ports(self) -> list[str]:
        """The ports that the agent will add."""
        return [port.name for each in self.switch.bridges for port in each.ports if port.peer]


@dataclass(frozen=True, slots=True)
class Rule:
    """One line of the inventory."""

    treatment: Treatment
    columns: str
    """`TABLE.COLUMN`, several separated by spaces."""
    keys: str
    """The keys of a map column, separated by spaces; "" for the whole column."""
    note: str
    """For the manual. For a refusal, also the hint."""
    new: Callable[[Setting, Subject], str | None] | None = None
    """The value that Ovenbird writes; None removes the setting."""
    records: Callable[[Subject], Iterable[str]] = lambda _: (ROOT,)
    """The rows in which it writes it."""
    is_deferred: bool = False
    """Whether the agent or the controller writes it once it runs, instead of the command."""
    refuses: Callable[[Setting, str, Subject], object] | None = None
    """Whether a value prevents the adoption."""

    def covers(self, setting: Setting) -> bool:
        """Return whether this rule is about a setting."""
        is_column = f"{setting.table}.{setting.column}" in self.columns.split()
        return is_column and (not self.keys or setting.key in self.keys.split())


def _agents_value(setting: Setting, subject: Subject) -> str | None:
    return subject.switch.external_ids[setting.key]


def _on_gateways(value: str) -> Callable[[Setting, Subject], str | None]:
    return lambda setting, subject: value if Role.GATEWAY in subject.host.roles else subject.found.get(setting)


def _removed(_setting: Setting, _subject: Subject) -> None:
    return None


def _added(setting: Setting, _subject: Subject) -> str:
    return setting.record


def _protocols(setting: Setting, subject: Subject) -> str | None:
    allowed = filter(None, subject.found.get(setting, "").split(","))
    return ",".join(sorted(usable_protocols(allowed, setting.record))) or None


def _fail_mode(setting: Setting, subject: Subject) -> str | None:
    if subject.bridges[setting.record].secure:
        return "secure"
    return "standalone" if subject.found.get(setting) == "standalone" else None


def _bfd(setting: Setting, subject: Subject) -> str:
    return subject.cluster.bfd.options[setting.key]


def _is_true(_setting: Setting, value: str, _subject: Subject) -> bool:
    return value.lower() == "true"


def _is_not(expected: str) -> Callable[[Setting, str, Subject], bool]:
    return lambda _setting, value, _subject: value != expected


def can_be_endpoint(text: str) -> bool:
    """Return whether a tunnel endpoint is one IPv4 address that other hosts could reach."""
    try:
        address = IPv4Address(text)
    except AddressValueError:
        return False
    return not (address.is_loopback or address.is_link_local or address.is_unspecified)


def _is_no_endpoint(_setting: Setting, value: str, _subject: Subject) -> bool:
    return not can_be_endpoint(value)


def _enables_flow_based_tunnels(setting: Setting, _value: str, subject: Subject) -> bool:
    keys = (FLOW_BASED_TUNNELS, f"{FLOW_BASED_TUNNELS}-{subject.host.chassis_name}")
    if setting.key not in keys:
        return False
    places = {key: replace(setting, key=key) for key in keys}
    settings = {key: subject.found[place] for key, place in places.items() if place in subject.found}
    return setting.key == flow_based_key(settings, subject.host.chassis_name)


def _overrides_ours(setting: Setting, _value: str, subject: Subject) -> bool:
    suffix = f"-{subject.host.chassis_name}"
    return setting.key.endswith(suffix) and setting.key.removesuffix(suffix) in subject.switch.external_ids


def _has_other_datapath(setting: Setting, name: str, subject: Subject) -> bool:
    return name in subject.bridges and subject.datapath_of(setting.record) != subject.bridges[name].datapath.value


def _depends_on_flows(setting: Setting, mode: str, subject: Subject) -> bool:
    if mode != "secure" or setting.record not in subject.bridges or setting.record == INTEGRATION_BRIDGE:
        return False
    flows = subject.found.get(Setting("Bridge", setting.record, FLOWS), "").split("\n")
    return not all(map(_PLAIN_SWITCHING.fullmatch, flows))


def _is_reserved(setting: Setting, name: str, subject: Subject) -> bool:
    if name != UNDERLAY_BRIDGE:
        return name in (*subject.new_bridges, *subject.new_ports)
    is_mapped = name in parse_mappings(subject.switch.external_ids[MAPPINGS] or "").values()
    has_ports = subject.found.get(Setting("Bridge", name, "ports")) != name
    return not (is_mapped and has_ports and subject.datapath_of(setting.record) == Datapath.SYSTEM.value)


_KEPT, _CHANGED, _REFUSED = Treatment
# fmt: off
INVENTORY = (
    Rule(_KEPT, _IDS, "system-id hostname ovn-encap-ip ovn-encap-type ovn-bridge ovn-cms-options",
         "the agent maintains them from the Host, and sets those that are missing", _agents_value),
    Rule(_KEPT, _IDS, f"ovn-remote-probe-interval {KEEP_FLOWS} ovn-monitor-all",
         "copied to the Host. A gateway monitors everything, and other hosts wait at least 500 ms", _agents_value),
    Rule(_KEPT, _IDS, f"{MAPPINGS} ovn-chassis-mac-mappings",
         "copied to the Host. Each uplink adds the entries that declared networks need", _agents_value),
    Rule(_KEPT, _IDS, "ovn-openflow-probe-interval ovn-bridge-remote-probe-interval ovn-encap-csum ovn-encap-tos "
         "ovn-encap-df_default ovn-set-local-ip ovn-transport-zones ovn-match-northd-version ovn-enable-lflow-cache "
         "ovn-limit-lflow-cache ovn-memlimit-lflow-cache-kb garp-max-timeout-sec", "not written"),
    Rule(_KEPT, "Open_vSwitch.other_config", "hw-offload vlan-limit max-idle n-handler-threads", "not written"),
    Rule(_KEPT, "Open_vSwitch.manager_options", "", "served as before, for example for Nova's os-vif"),
    Rule(_KEPT, "Bridge.other_config Bridge.external_ids Bridge.rstp_enable Bridge.mcast_snooping_enable "
         "Bridge.mirrors Bridge.sflow", "", "not written"),
    Rule(_KEPT, "Port.tag Port.trunks Port.vlan_mode Port.bond_mode Port.lacp Port.qos Interface.options "
         "Interface.mtu_request Interface.external_ids", "", "not written"),
    Rule(_CHANGED, _IDS, "ovn-remote", "follows the central hosts as they join",
         _agents_value, is_deferred=True),
    Rule(_CHANGED, _IDS, "ovn-bridge-datapath-type", "set only for the userspace datapath", _agents_value),
    Rule(_CHANGED, "Open_vSwitch.ssl", "", "removed, because it would override the host's new keys", _removed),
    Rule(_CHANGED, "Open_vSwitch.other_config", "flow-restore-wait",
         "makes a gateway's next ovs-vswitchd wait for its flows", _on_gateways("true"), is_deferred=True),
    Rule(_CHANGED, _IDS, "ovenbird-serving", "names a gateway's running ovs-vswitchd",
         _on_gateways("PID"), is_deferred=True),
    Rule(_CHANGED, _IDS, OWN_MAPPINGS, "tells the agent's bridge mappings from those that others add later",
         _agents_value),
    Rule(_CHANGED, "Bridge.protocols", "", "the agent needs OpenFlow10, and OpenFlow13 on uplinks' bridges",
         _protocols, lambda subject: subject.bridges),
    Rule(_CHANGED, "Bridge.fail_mode", "", "only br-int is secure; an uplink's bridge must forward after a restart",
         _fail_mode, lambda subject: subject.bridges),
    Rule(_CHANGED, "Port.name", "", "patch ports join each uplink's bridge to its VLAN bridge",
         _added, lambda subject: subject.new_ports, is_deferred=True),
    Rule(_CHANGED, "Bridge.name", "", "each uplink gets a bridge for declared VLAN networks",
         _added, lambda subject: subject.new_bridges, is_deferred=True),
    Rule(_REFUSED, _IDS, "ovn-encap-type", "use only geneve", refuses=_is_not("geneve")),
    Rule(_REFUSED, _IDS, "ovn-encap-ip",
         "set it to one IPv4 address of the host, not a loopback address, with `ovs-vsctl set Open_vSwitch .`",
         refuses=_is_no_endpoint),
    Rule(_REFUSED, _IDS, "", f"flow-based tunnels have no BFD, so no gateway fails over; remove {FLOW_BASED_TUNNELS}",
         refuses=_enables_flow_based_tunnels),
    Rule(_REFUSED, _IDS, "ovn-bridge", "use br-int as the integration bridge", refuses=_is_not(INTEGRATION_BRIDGE)),
    Rule(_REFUSED, _IDS, "ovn-is-interconn", "interconnection is not supported", refuses=_is_true),
    Rule(_REFUSED, _IDS, "", "a key that ends in the chassis name would override the agent's; remove that suffix",
         refuses=_overrides_ours),
    Rule(_REFUSED, "Manager.target Controller.target", "",
         "TLS needs the keys in the SSL table, which must be removed; use a Unix socket, or TCP on localhost",
         refuses=lambda _setting, target, _subject: target.startswith(("ssl:", "pssl:"))),
    Rule(_REFUSED, "Bridge.controller", "", "remove the controllers of br-int and of the bridges of uplinks",
         refuses=lambda setting, _value, subject: setting.record in subject.bridges),
    Rule(_REFUSED, "Bridge.fail_mode", "",
         "an uplink's bridge with secure must have only the flow actions=NORMAL, because its flows are deleted",
         refuses=_depends_on_flows),
    Rule(_REFUSED, "Bridge.name", "", "give the bridges of uplinks the datapath_type of br-int: system or netdev",
         refuses=_has_other_datapath),
    Rule(_REFUSED, "Port.name", "",
         "Ovenbird needs this name: br-phy, or that of a VLAN bridge or its patch ports", refuses=_is_reserved),
    Rule(_REFUSED, "Port.external_ids", MARK, "the agent would delete the ports of an earlier cluster; remove the key",
         refuses=lambda _setting, mark, _subject: mark in STATIC_MARKS),

    Rule(_KEPT, "NB_Global.options SB_Global.options", "", "only BFD timers and a missing northd probe are set"),
    Rule(_KEPT, "RBAC_Role.permissions", "", "ovn-northd maintains them. Every chassis gets the role ovn-controller"),
    Rule(_CHANGED, "NB_Global.options", " ".join(BFD_KEYS),
         "timers that are set are copied to the Cluster's bfd; without any, Ovenbird's apply", _bfd, is_deferred=True),
    Rule(_CHANGED, "NB_Global.connections NB_Global.ssl SB_Global.connections SB_Global.ssl", "",
         "removed; the longest inactivity probe becomes the Cluster's inactivity_probe_ms", _removed),
    Rule(_CHANGED, "NB_Global.external_ids", DIGEST_KEY, "identifies the adopted content",
         lambda _setting, _subject: "DIGEST", is_deferred=True),
    Rule(_CHANGED, "Address_Set.name", "", "the empty set ovenbird_controller names the active controller",
         _added, lambda _: ("ovenbird_controller",), is_deferred=True),
    Rule(_REFUSED, "NB_Global.ipsec", "", "OVN's own IPsec is not supported", refuses=_is_true),
    Rule(_REFUSED, "NB_Global.options", CONFIRMATIONS,
         "`ovenbird wait` and the health checks need the chassis to confirm changes; remove the option",
         refuses=lambda setting, value, _subject: not chassis_confirm({setting.key: value})),
    Rule(_REFUSED, "Chassis.other_config", "is-interconn is-remote", "interconnection is not supported",
         refuses=_is_true),
    Rule(_REFUSED, "Encap.type", "", "use only geneve on every chassis, or delete the chassis if it is gone",
         refuses=_is_not("geneve")),
    Rule(_REFUSED, "Encap.ip", "",
         "set ovn-encap-ip of that chassis to an IPv4 address other than loopback, or delete the chassis if it is gone",
         refuses=_is_no_endpoint),
    Rule(_REFUSED, "Chassis.encaps", "", "set ovn-encap-ip of that chassis to a single address",
         refuses=lambda setting, encaps, _subject: encaps.split(",").count(f"{setting.record} geneve") > 1),
)
# fmt: on
CENTRAL_TABLES = frozenset({"NB_Global", "SB_Global", "Chassis", "Encap", "Address_Set"})
"""The tables of NB and SB that have settings."""


@dataclass(frozen=True, slots=True)
class Write:
    """A setting that Ovenbird maintains. None is no value."""

    setting: Setting
    before: str | None
    after: str | None
    rule: Rule

    @property
    def is_change(self) -> bool:
        """Whether the adoption changes it."""
        return self.before != self.after

    @property
    def is_central(self) -> bool:
        """Whether it is in NB or SB."""
        return self.setting.table in CENTRAL_TABLES

    def __str__(self) -> str:
        before, after = ("(none)" if each is None else each or '""' for each in (self.before, self.after))
        what = "added" if self.setting.column == NAME else f"{before} -> {after}"
        return f"{self.setting}: {what}" + (f" ({self.rule.note})" if self.rule.treatment is _CHANGED else "")


def refusals(subject: Subject) -> Iterator[Problem]:
    """Yield the settings that prevent the adoption."""
    for rule in INVENTORY:
        for setting, value in subject.found.items() if rule.refuses is not None else ():
            if rule.refuses is not None and rule.covers(setting) and rule.refuses(setting, value, subject):
                what = str(setting) if value == setting.record else f"{setting}={value!r}"
                yield Problem(message=f"{what} prevents the adoption", hint=rule.note)


def writes(subject: Subject) -> list[Write]:
    """Return the settings that Ovenbird maintains in the databases that were found, whether or not they change."""
    tables = {setting.table for setting in subject.found}
    return [
        Write(setting, subject.found.get(setting), rule.new(setting, subject), rule)
        for rule in INVENTORY
        if rule.new is not None
        for table, column in (each.split(".") for each in rule.columns.split())
        if ("NB_Global" if table in CENTRAL_TABLES else "Open_vSwitch") in tables
        for record in rule.records(subject)
        for setting in (Setting(table, record, column, key) for key in rule.keys.split() or ("",))
    ]


def to_apply(planned: Iterable[Write], *, is_central: bool) -> Mapping[Setting, str | None]:
    """Return what the command itself assigns in NB and SB, or else in Open vSwitch."""
    own = (each for each in planned if each.is_change and not each.rule.is_deferred)
    return {each.setting: each.after for each in own if each.is_central == is_central}


def to_restore(planned: Iterable[Write]) -> Mapping[Setting, str | None]:
    """Return what a rollback assigns in Open vSwitch. NB and SB return with their old files.

    Unchanged settings are included, because the agent may change them later.
    """
    return {each.setting: each.before for each in planned if not each.is_central}
