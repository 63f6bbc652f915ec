"""Derives a host's settings from the OVN that already runs on it, and finds what prevents its adoption. Pure."""

import hashlib
import json
import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ovenbird.model.cluster import (
    BFD_KEYS,
    INTEGRATION_BRIDGE,
    MAX_PROBE_MS,
    SB_PROBE_MS,
    Bfd,
    Cluster,
    Host,
    Role,
    provider_bridge,
)
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects.cluster import MAX_TIMER_MS
from ovenbird.model.problems import first_few
from ovenbird.plan.adoption.inventory import Subject, refusals
from ovenbird.plan.adoption.ovsdb_settings import NAME, ROOT, Setting, Values
from ovenbird.plan.chassis.controller_start import KEEP_FLOWS
from ovenbird.plan.chassis.switch import MAPPINGS, Datapath, parse_mappings

_REQUIRED_KEYS = ("system-id", "ovn-encap-type", "ovn-encap-ip")
_OVS_BFD = Bfd(min_rx_ms=1000, min_tx_ms=100, mult=3)
"""The defaults of Open vSwitch (ovs-vswitchd.conf.db(5))."""
_MIN_BFD, _MAX_BFD = (10, 10, 1), (60000, 60000, 255)
_GATEWAY_OPTION, _ZONES_OPTION = "enable-chassis-as-gw", "availability-zones="
_SERVER_TABLES = frozenset({"NB_Global", "Connection", "SSL", "BFD"})
_STATUS_COLUMNS = frozenset({"up", "status"})


@dataclass(frozen=True, slots=True, kw_only=True)
class ExistingOvn:
    """What runs on this host."""

    values: Values = field(default_factory=dict)
    """The settings of Open vSwitch if the host is a chassis, and on the first host those of NB and SB."""
    has_databases: bool = False
    election_timer_ms: int = 0
    """The longer one of NB and SB, if they are Raft clusters."""
    probes_ms: tuple[int, ...] = ()
    """The inactivity probes in the `Connection` rows of NB and SB. 0 disables a probe."""
    hostname: str = ""
    """The kernel's, which ovn-controller uses by default."""
    system_id_override: str = ""
    lagging: tuple[str, ...] = ()
    """The chassis in SB that have not confirmed its `nb_cfg` in time."""

    @property
    def settings(self) -> dict[str, str]:
        """The settings of ovn-controller."""
        place = ("Open_vSwitch", "external_ids")
        return {each.key: value for each, value in self.values.items() if (each.table, each.column) == place}

    @property
    def is_chassis(self) -> bool:
        """Whether ovn-controller is configured."""
        return any(key.startswith("ovn-remote") for key in self.settings)

    @property
    def address(self) -> str:
        """The tunnel endpoint, or ""."""
        return self.settings.get("ovn-encap-ip", "")

    @property
    def southbound_hosts(self) -> list[str]:
        """The hosts in `ovn-remote`."""
        return re.findall(r"(?:tcp|ssl):([^:,\[\s]+)", self.settings.get("ovn-remote", ""))

    @property
    def datapath(self) -> str:
        """The datapath of the integration bridge, or "auto" if there is none."""
        if Setting("Bridge", INTEGRATION_BRIDGE, NAME) not in self.values:
            return "auto"
        return self.values.get(Setting("Bridge", INTEGRATION_BRIDGE, "datapath_type"), Datapath.SYSTEM.value)

    @property
    def chassis_by_datapath(self) -> dict[str, list[str]]:
        """The chassis of each datapath, as SB has them. For this chassis, Open vSwitch is more current."""
        datapaths = {
            setting.record: value or Datapath.SYSTEM.value
            for setting, value in self.values.items()
            if (setting.table, setting.column, setting.key) == ("Chassis", "other_config", "datapath-type")
        }
        if self.datapath != "auto":
            datapaths[self.settings.get("system-id", "")] = self.datapath
        by_datapath: dict[str, list[str]] = {}
        for chassis, datapath in sorted(datapaths.items()):
            by_datapath.setdefault(datapath, []).append(self.label(chassis))
        return by_datapath

    def label(self, chassis: str) -> str:
        """Return a chassis name, which is often a UUID, with its hostname."""
        hostname = self.values.get(Setting("Chassis", chassis, "hostname"), chassis)
        return chassis if hostname == chassis else f"{chassis} ({hostname})"


@dataclass(frozen=True, slots=True, kw_only=True)
class Adoption:
    """The settings with which Ovenbird continues what runs on a host."""

    roles: tuple[str, ...]
    uplinks: Mapping[str, str]
    fields: Mapping[str, Any] = field(default_factory=dict)
    """The other fields of the Host that differ from their defaults."""
    problems: tuple[Problem, ...] = ()
    warnings: tuple[str, ...] = ()


def adoption_of(found: ExistingOvn, name: str, roles: Collection[str], uplinks: Mapping[str, str]) -> Adoption:
    """Return the adoption of a host. `roles` and `uplinks` are those that the operator has given."""
    mappings = parse_mappings(found.settings.get(MAPPINGS, ""))
    nics = {physnet: _nics_of(found, bridge) for physnet, bridge in mappings.items()}
    chosen = {**{physnet: names[0] for physnet, names in nics.items() if len(names) == 1}, **uplinks}
    options = [each.strip() for each in found.settings.get("ovn-cms-options", "").split(",") if each.strip()]
    zones = (each.removeprefix(_ZONES_OPTION) for each in options if each.startswith(_ZONES_OPTION))
    zone = next((each for each in zones if re.fullmatch(NAME_PATTERN, each)), "")
    fields: dict[str, Any] = {
        "chassis": found.settings.get("system-id", ""),
        "hostname": found.settings.get("hostname") or (found.hostname if found.is_chassis else ""),
        "zone": zone,
        "bridges": {net: each for net, each in mappings.items() if net in chosen and each != provider_bridge(net)},
        "bridge_mappings": {net: each for net, each in mappings.items() if net not in chosen},
        "cms_options": tuple(each for each in options if each not in (_GATEWAY_OPTION, _ZONES_OPTION + zone)),
    }
    detected = {
        Role.CENTRAL: found.has_databases,
        Role.GATEWAY: _GATEWAY_OPTION in options,
        Role.COMPUTE: found.is_chassis,
    }
    own = tuple(role.value for role, is_so in detected.items() if is_so)
    fields = {key: value for key, value in fields.items() if value and (key == "zone" or value != name)}
    fields.update(_tuning(found.settings, is_gateway=Role.GATEWAY.value in (roles or own)))
    host = Host(name=name, address=found.address, roles=frozenset(map(Role, roles or own)), uplinks=chosen, **fields)
    return Adoption(
        roles=tuple(roles) or own,
        uplinks=chosen,
        fields=fields,
        problems=(
            *_role_problems(found, own, roles, is_connected=bool(mappings)),
            *_uplink_problems(mappings, nics, uplinks),
            *(_setting_problems(found, host) or _field_problems(found, host)),
            *_chassis_problems(found),
        ),
        warnings=tuple(
            f"{mappings[net]} does not have exactly one interface or bond, so it stays yours to manage, and gateway "
            f"health checks do not cover {net}"
            for net in mappings
            if net not in chosen
        ),
    )


def _tuning(settings: Mapping[str, str], *, is_gateway: bool) -> Iterator[tuple[str, Any]]:
    """Yield the Host fields that keep the operator's tuning of ovn-controller."""
    if macs := parse_mappings(settings.get("ovn-chassis-mac-mappings", "")):
        yield "chassis_macs", macs
    if settings.get("ovn-monitor-all", "").lower() == "true" and not is_gateway:
        yield "monitor_all", True
    timers = (("sb_probe_ms", "ovn-remote-probe-interval", SB_PROBE_MS), ("wait_before_clear_ms", KEEP_FLOWS, 0))
    for name, key, default in timers:
        if (value := _number(settings.get(key, ""), default, 0, MAX_TIMER_MS)) != default:
            yield name, value


def cluster_settings(found: ExistingOvn) -> dict[str, Any]:
    """Return the fields of the Cluster that keep the datapath and the timers of the existing OVN."""
    kept: dict[str, Any] = {"datapath": next(iter(found.chassis_by_datapath), "auto")}
    if found.election_timer_ms > Cluster(name="", hosts=()).election_timer_ms:
        kept["election_timer_ms"] = found.election_timer_ms
    if found.probes_ms:
        kept["inactivity_probe_ms"] = max(each if 0 < each < MAX_PROBE_MS else MAX_PROBE_MS for each in found.probes_ms)
    texts = [found.values.get(Setting("NB_Global", ROOT, "options", key), "") for key in BFD_KEYS]
    if any(texts):
        defaults = (_OVS_BFD.min_rx_ms, _OVS_BFD.min_tx_ms, _OVS_BFD.mult)
        min_rx_ms, min_tx_ms, mult = map(_number, texts, defaults, _MIN_BFD, _MAX_BFD, strict=True)
        kept["own_bfd"] = Bfd(min_rx_ms=min_rx_ms, min_tx_ms=min_tx_ms, mult=mult)
    return kept


def _number(text: str, default: int, least: int, most: int) -> int:
    return min(max(int(text), least), most) if re.fullmatch("[0-9]{1,18}", text) else default


def _nics_of(found: ExistingOvn, bridge: str) -> list[str]:
    """Return the ports of a bridge that consist of Linux interfaces: one, or a bond of several."""
    ports = found.values.get(Setting("Bridge", bridge, "ports"), "").split(",")
    members = {name: found.values.get(Setting("Port", name, "interfaces"), "").split(",") for name in ports if name}
    return [
        name
        for name, names in members.items()
        if names == [name] or len(names) > 1
        if all(found.values.get(Setting("Interface", one, "type"), "system") == "system" for one in names)
    ]


def _role_problems(
    found: ExistingOvn, detected: Collection[str], given: Collection[str], *, is_connected: bool
) -> Iterator[Problem]:
    gateway, compute = Role.GATEWAY.value, Role.COMPUTE.value
    if not detected:
        message = "this host runs no OVN: it has neither the databases nor settings for ovn-controller"
        yield Problem(message=message, hint="start the existing OVN, or run the command without --adopt")
    elif not given and is_connected and gateway not in detected:
        yield Problem(
            message="this chassis has bridge mappings, but its CMS options do not say whether it is a gateway",
            hint=f"give --roles {','.join((*detected, gateway))} if routers may be active on it, "
            f"otherwise --roles {','.join(detected)}",
        )
    elif compute not in detected and {gateway, compute} & set(given):
        message = "ovn-controller is not configured on this host, so a rollback could not undo a chassis role"
        yield Problem(message=message, hint="give --roles central, and add other roles after the adoption")
    elif given and found.is_chassis and not {gateway, compute} & set(given):
        message = "ovn-controller is configured on this host, but would be stopped"
        yield Problem(message=message, hint="add compute or gateway to --roles")
    elif given and gateway in detected and gateway not in given:
        message = f"this chassis has {_GATEWAY_OPTION}, and would lose it, so Neutron would move its routers away"
        yield Problem(message=message, hint="add gateway to --roles, and change the role after the adoption")


def _uplink_problems(
    mappings: Mapping[str, str], nics: Mapping[str, Collection[str]], given: Mapping[str, str]
) -> Iterator[Problem]:
    for physnet, interface in given.items():
        if physnet not in mappings:
            hint = f"its physical networks: {', '.join(mappings) or 'none'}; add others after the adoption"
            yield Problem(message=f"this chassis has no bridge mapping for {physnet}", hint=hint)
        elif interface not in nics[physnet]:
            hint = f"its interfaces: {', '.join(nics[physnet]) or 'none'}"
            yield Problem(
                message=f"{interface} is not a port of {mappings[physnet]}, the bridge of {physnet}", hint=hint
            )


def _setting_problems(found: ExistingOvn, host: Host) -> list[Problem]:
    problems = list(refusals(Subject(found.values, Cluster(name="", hosts=()), host)))
    if not found.is_chassis:
        return problems
    missing = [f"external_ids:{key}" for key in _REQUIRED_KEYS if key not in found.settings]
    missing += [f"bridge {INTEGRATION_BRIDGE}"] if found.datapath == "auto" else []
    hint = "only a working chassis can be adopted"
    problems += (Problem(message=f"Open vSwitch has no {each}", hint=hint) for each in missing)
    if found.system_id_override not in ("", host.chassis_name):
        message = f"the file system-id-override names this chassis {found.system_id_override!r}, unlike system-id"
        problems.append(Problem(message=message, hint="put that name into external_ids:system-id and system-id.conf"))
    return problems


def _chassis_problems(found: ExistingOvn) -> Iterator[Problem]:
    """Yield what the chassis in SB would run into only after the databases have been replaced."""
    if len(by_datapath := found.chassis_by_datapath) > 1:
        listed = "; ".join(f"{datapath} on {first_few(names)}" for datapath, names in sorted(by_datapath.items()))
        hint = "all hosts of a cluster use one datapath; DPDK hosts beside kernel hosts are not supported"
        yield Problem(message=f"the chassis use different datapaths: {listed}", hint=hint)
    for chassis in found.lagging:
        hint = f"start its ovn-controller; if the host is gone, run `ovn-sbctl chassis-del {shlex.quote(chassis)}`"
        yield Problem(message=f"chassis {found.label(chassis)} does not confirm changes", hint=hint)


def _field_problems(found: ExistingOvn, host: Host) -> list[Problem]:
    """Return why the settings do not fit into a Host, which the cluster would say only after the preview."""
    try:
        if found.is_chassis:
            parse_cluster(render_cluster(Cluster(name="adopted", hosts=(replace(host, roles=frozenset(Role)),))))
    except UserError as error:
        return [replace(problem, file="", line=0) for problem in error.problems]
    return []


def content_digest(snapshot: str) -> str:
    """Return a digest of what clients have written to NB, given as a standalone database file (ovsdb(5))."""
    records = [json.loads(line) for line in snapshot.split("\n") if line.startswith("{")][1:]
    rows = {
        uuid: {column: value for column, value in row.items() if column not in _STATUS_COLUMNS}
        for record in records
        for table, content in record.items()
        if not table.startswith("_") and table not in _SERVER_TABLES
        for uuid, row in content.items()
    }
    return hashlib.sha256(json.dumps(rows, sort_keys=True).encode()).hexdigest()[:32]
