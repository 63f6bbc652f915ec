"""Finds weaknesses in the high availability of an OVN that Ovenbird does not manage. Pure.

The rules are listed in docs/how-to/inspect-ovn.md. Unknown state produces no finding.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from shlex import quote

from ovenbird.model.cluster import Bfd, Cluster, Timers
from ovenbird.model.problems import first_few
from ovenbird.plan.chassis.controller_settings import chassis_confirm
from ovenbird.plan.diagnosis import topology
from ovenbird.plan.diagnosis.topology import ChassisView, GatewayPort, SwitchView, Topology, Weakness, unsafe, warning
from ovenbird.plan.diagnosis.upstream_faults import aging_findings
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import VACANT
from ovenbird.plan.status.reason import Remedy

STALE_S = 60.0
"""A chassis is stale if it has not acknowledged a sequence number (`nb_cfg`) that has been in SB for this long."""
DEFAULT_BFD = Bfd(min_rx_ms=1000, min_tx_ms=100, mult=3)
"""The defaults of Open vSwitch; see ovs-vswitchd.conf.db(5)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """What one remote says about its database."""

    remote: str
    trouble: str = ""
    """Why it cannot serve the database, or ""."""
    model: str = ""
    """standalone, clustered or relay; "" if it did not respond."""
    cluster_id: str = ""
    server_id: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Registration:
    """A chassis' host name and progress."""

    hostname: str
    nb_cfg: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Northbound:
    """What was read from NB."""

    ports: tuple[GatewayPort, ...] = ()
    switches: tuple[SwitchView, ...] = ()
    pinned: Mapping[str, str] = field(default_factory=dict)
    """Router -> its `options:chassis`."""
    router_options: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    options: Mapping[str, str] = field(default_factory=dict)
    """Of NB_Global."""
    sb_cfg: int = 0
    sb_cfg_age_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Southbound:
    """What was read from SB."""

    chassis: Mapping[str, ChassisView] = field(default_factory=dict)
    registrations: Mapping[str, Registration] = field(default_factory=dict)
    active: Mapping[str, str] = field(default_factory=dict)
    """Gateway port -> the chassis that has claimed it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherOvn:
    """The input of the checks; None where a database could not be read."""

    servers: Mapping[str, tuple[Server, ...]]
    """By database: nb and sb."""
    nb: Northbound | None
    sb: Southbound | None
    unknown: tuple[str, ...] = ()
    """What could not be read, and why."""


def weaknesses(ovn: OtherOvn) -> tuple[Weakness, ...]:
    """Return all findings, worst first."""
    nb, sb = ovn.nb or Northbound(), ovn.sb or Southbound()
    rows = Topology(
        cluster=Cluster(name="", hosts=()),
        inventory=Inventory(),
        chassis=sb.chassis if ovn.sb else None,
        ports=nb.ports,
        switches=nb.switches,
    )
    shared = (topology.gateway_list_rules, topology.obsolete_rules, topology.wiring_rules)
    return topology.worst_first(
        (
            *(one for name, servers in ovn.servers.items() for one in _database(name, servers)),
            *(one for rule in shared for one in rule(rows)),
            *_standbys(nb),
            *_chassis(nb, sb),
            *_imbalance(nb, sb),
            *_timers(nb),
            *aging_findings(nb.router_options, [nb.options.get("northd_internal_version", "").partition("-")[0]]),
        )
    )


def _database(name: str, servers: tuple[Server, ...]) -> Iterator[Weakness]:
    if not any(one.model for one in servers):
        return  # the fault may be on the inspecting machine
    for one in servers:
        if one.trouble:
            hint = "start or reconnect that server, or remove it from the cluster and from the clients' remotes"
            yield unsafe("database.member_down", name, f"{one.remote}: {one.trouble}", hint)
    clustered = [one for one in servers if one.model == "clustered"]
    if len({one.cluster_id for one in clustered if one.cluster_id}) > 1:
        which = ", ".join(f"{one.remote} in {one.cluster_id[:8]}" for one in clustered if one.cluster_id)
        hint = "keep the cluster with the right data, and join the other servers to it with `ovsdb-tool join-cluster`"
        yield unsafe("database.two_clusters", name, f"split brain: the cluster IDs differ: {which}", hint)
    elif standalone := [one.remote for one in servers if one.model == "standalone"]:
        message = f"{first_few(standalone)}: not clustered, so a failure blocks all changes unless a backup is promoted"
        yield warning("database.standalone", name, message, "use a Raft cluster of three, or active-backup")
    elif clustered:
        # Several remotes can lead to one member. One that does not respond counts as a member of its own.
        count = len({one.server_id or one.remote for one in servers if one.model != "relay"})
        if count == 1:
            message = "the remotes lead to one member, so clients that use them cannot fail over"
            yield warning("database.one_remote", name, message, "list all members, separated by commas")
        elif count % 2 == 0:
            message = f"the remotes lead to {count} members, which tolerate no more failures than {count - 1}"
            hint = "list all members; if these are all, add one"
            yield (unsafe if count == 2 else warning)("database.even", name, message, hint)


def _gateways(port: GatewayPort) -> set[str]:
    return set() if port.pinned_to else {name for name in port.listed if not name.startswith(VACANT)}


def _standbys(nb: Northbound) -> Iterator[Weakness]:
    for port in nb.ports:
        if not port.pinned_to and (port.has_group or port.has_gateway_chassis) and len(_gateways(port)) < 2:
            message = f"its only gateway is {min(_gateways(port))}" if _gateways(port) else "it has no gateway"
            hint = "add a second chassis to its gateway list, in the system that manages the router"
            yield unsafe("router.no_standby", f"{port.router} ({port.name})", message, hint)
    for router, chassis in nb.pinned.items():
        message = f"it is a gateway router on {chassis} (options:chassis), which OVN never moves to another chassis"
        yield warning("router.pinned", router, message, "use a distributed gateway port, or ECMP to several routers")


def _chassis(nb: Northbound, sb: Southbound) -> Iterator[Weakness]:
    gateways = {name for port in nb.ports for name in _gateways(port)} | set(nb.pinned.values())
    hostnames: dict[str, list[str]] = {}
    for name, one in sorted(sb.registrations.items()):
        hostnames.setdefault(one.hostname, []).append(name)
        if one.nb_cfg < nb.sb_cfg and nb.sb_cfg_age_s > STALE_S and chassis_confirm(nb.options):
            message = (
                f"ovn-controller on {one.hostname or name} is at nb_cfg {one.nb_cfg}, but SB has had {nb.sb_cfg} "
                f"for {nb.sb_cfg_age_s / 60:.0f} min"
            )
            hint = f"check that host; if it no longer exists, run `ovn-sbctl chassis-del {quote(name)}`"
            yield (unsafe if name in gateways else warning)("chassis.stale", name, message, hint)
    for hostname, names in hostnames.items():
        if hostname and len(names) > 1:
            message = f"it is registered as {len(names)} chassis: {first_few(names)}"
            hint = "run `ovn-sbctl chassis-del` for each name other than the host's external_ids:system-id"
            yield warning("chassis.duplicate_hostname", hostname, message, hint)


def _imbalance(nb: Northbound, sb: Southbound) -> Iterator[Weakness]:
    load = Counter(sb.active[port.name] for port in nb.ports if port.name in sb.active)
    standbys: dict[str, set[str]] = {}
    for port in nb.ports:
        if port.name in sb.active:
            standbys.setdefault(sb.active[port.name], set()).update(_gateways(port) & sb.chassis.keys())
    for name, count in load.items():
        least = min(sorted(standbys[name] - {name}), key=load.__getitem__, default="")
        if least and count > 2 * load[least] + 1:
            message = f"it is active for {count} gateway ports, and its standby {least} for {load[least]}"
            yield warning("gateway.imbalance", name, message, f"give {least} the highest priority for some of them")


def _timers(nb: Northbound) -> Iterator[Weakness]:
    def option(name: str, default: int) -> int:
        text = nb.options.get(f"bfd-{name}", "")
        return int(text) if text.isascii() and text.isdecimal() and len(text) < 10 else default

    if not any(len(_gateways(port)) > 1 for port in nb.ports):
        return
    detect_ms = Bfd(
        min_rx_ms=option("min-rx", DEFAULT_BFD.min_rx_ms),
        min_tx_ms=option("min-tx", DEFAULT_BFD.min_tx_ms),
        mult=option("mult", DEFAULT_BFD.mult),
    ).detect_ms
    good = Timers.NORMAL.bfd
    command = (
        f"ovn-nbctl set NB_Global . options:bfd-min-rx={good.min_rx_ms} options:bfd-min-tx={good.min_tx_ms} "
        f"options:bfd-mult={good.mult}"
    )
    hint = Remedy.ending_in(f"for {good.detect_ms} ms, run", command)
    if detect_ms > Timers.CONSERVATIVE.bfd.detect_ms:
        yield warning("bfd.slow", "NB_Global", f"BFD needs {detect_ms} ms to detect the failure of a gateway", hint)
    elif detect_ms < Timers.FAST.bfd.detect_ms:
        message = f"BFD declares a gateway down after {detect_ms} ms, so a busy host causes failovers"
        yield warning("bfd.fast", "NB_Global", message, hint)
