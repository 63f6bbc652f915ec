"""Converts `cluster.yaml` to `Cluster` and back.

The file is the same on every host. It is validated before anything starts, and all problems are reported at once with
their line numbers. This module never reads a file; callers pass the text.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from pydantic import ValidationError

from ovenbird.model.cluster import (
    INTEGRATION_BRIDGE,
    SB_PROBE_MS,
    Bfd,
    Bgp,
    Cluster,
    GatewaySettings,
    Host,
    IpsecStage,
    Neighbor,
    Role,
    Timers,
    provider_bridge,
)
from ovenbird.model.errors import Problem
from ovenbird.model.input.explain import did_you_mean, explain, name_hint
from ovenbird.model.input.spellings import ignored_keys, normalized
from ovenbird.model.input.yaml import Located, Path, load
from ovenbird.model.input.yaml_text import yaml_text
from ovenbird.model.manifests.documents import bad_input
from ovenbird.model.names import NAME_PATTERN, VLAN_SUFFIX
from ovenbird.model.objects.cluster import BgpFields, ClusterFields, GatewayFields, HostFields

Found = tuple[str, Path, str]
"""Message, place and hint."""


def ovn_settings(host: Host) -> dict[str, Any]:
    """Return the fields for OVN that are set, as they appear in a cluster file or a Host's spec."""
    fields = {
        "tunnel_address": host.tunnel_address,
        "chassis": host.chassis,
        "hostname": host.hostname,
        "bridges": dict(host.bridges),
        "bridge_mappings": dict(host.bridge_mappings),
        "cms_options": list(host.cms_options),
        "chassis_macs": dict(host.chassis_macs),
        "monitor_all": host.monitor_all,
        "wait_before_clear_ms": host.wait_before_clear_ms,
    }
    probe = {"sb_probe_ms": host.sb_probe_ms} if host.sb_probe_ms != SB_PROBE_MS else {}
    return {name: value for name, value in fields.items() if value} | probe


def bridge_problems(at: int, host: HostFields) -> Iterator[Found]:
    """Check that every physical network of a host has a bridge of its own."""
    routed = host.bgp.physnets if host.bgp is not None else ()
    for physnet in sorted(host.bridges.keys() - host.uplinks.keys()):
        hint = did_you_mean(physnet, host.uplinks) if host.uplinks else ""
        hint = f"{hint} (a bridge that you manage yourself belongs in 'bridge_mappings')".strip()
        yield f"host {host.name} has no uplink to {physnet}", ("hosts", at, "bridges", physnet), hint
    for physnet in sorted(host.bridge_mappings.keys() & {*host.uplinks, *routed}):
        message = f"Ovenbird already maps {physnet}, because host {host.name} is connected to it"
        yield message, ("hosts", at, "bridge_mappings", physnet), "to name its bridge, use 'bridges'"
    defaults = (*(host.uplinks.keys() - host.bridges.keys()), *routed)
    users = {provider_bridge(physnet): f"the bridge of {physnet}" for physnet in defaults}
    users |= {provider_bridge(physnet + VLAN_SUFFIX): f"the VLAN bridge of {physnet}" for physnet in host.uplinks}
    users |= {interface: f"the uplink to {physnet}" for physnet, interface in host.uplinks.items()}
    users[INTEGRATION_BRIDGE] = "OVN's integration bridge"
    for field, bridges in (("bridges", host.bridges), ("bridge_mappings", host.bridge_mappings)):
        for physnet, bridge in bridges.items():
            if (user := users.setdefault(bridge, f"the bridge of {physnet}")) != f"the bridge of {physnet}":
                hint = "each physical network needs a bridge of its own"
                yield f"{bridge} is already {user}", ("hosts", at, field, physnet), hint


def chassis_name_problems(hosts: Sequence[HostFields]) -> Iterator[Found]:
    """Check that a chassis name or hostname identifies only one host. OVN accepts either in `requested-chassis`."""
    owners = {host.name: host.name for host in hosts}
    for at, host in enumerate(hosts):
        for field, name in (("chassis", host.chassis), ("hostname", host.hostname)):
            if name and (owner := owners.setdefault(name, host.name)) != host.name:
                message = f"{name} is a name of both {owner} and {host.name}"
                yield message, ("hosts", at, field), "names, chassis names and hostnames must be unique among the hosts"


def tunnel_address_problems(fields: ClusterFields) -> Iterator[Found]:
    """Check that no tunnel address has another use."""
    users = {host.address: f"host {host.name}" for host in fields.hosts}
    users |= {fields.address: "the databases' virtual IP", fields.witness: "the witness"}
    for at, host in enumerate(fields.hosts):
        if host.tunnel_address and (user := users.setdefault(host.tunnel_address, own := f"host {host.name}")) != own:
            message = f"the tunnel address {host.tunnel_address} of {host.name} is already used by {user}"
            yield message, ("hosts", at, "tunnel_address"), "each host needs addresses of its own"


FieldProblem = tuple[str, Path, str]
"""Message, path of the field, hint."""


def bgp_from_fields(fields: BgpFields) -> Bgp:
    """Convert validated fields to `Bgp`."""
    return Bgp(
        asn=fields.asn,
        physnets=fields.physnets,
        neighbors=tuple(Neighbor(**dict(each)) for each in fields.neighbors),
        bfd=Bfd(**dict(fields.bfd)) if fields.bfd is not None else None,
    )


def render_bgp(bgp: Bgp) -> dict[str, Any]:
    """Convert `Bgp` to the fields of a cluster file."""
    return {
        "asn": bgp.asn,
        "physnets": list(bgp.physnets),
        "neighbors": [{name: value for name, value in asdict(each).items() if value} for each in bgp.neighbors],
        **({"bfd": asdict(bgp.bfd)} if bgp.bfd is not None else {}),
    }


def bgp_problems(at: int, host: HostFields) -> Iterator[FieldProblem]:
    """Yield the problems in the BGP settings of the host at index `at` of the file.

    Problems are (message, path, hint) tuples, to which the caller adds line numbers. Single fields are validated in
    `model.objects.cluster`.
    """
    bgp, path = host.bgp, ("hosts", at, "bgp")
    if bgp is None:
        return
    if Role.GATEWAY.value not in host.roles:
        message = f"host {host.name} has 'bgp' but is not a gateway, so it has no routes to advertise"
        yield message, path, "add the role gateway, or remove 'bgp'"
    if not bgp.physnets:
        yield f"'bgp' of {host.name} lists no physical network", (*path, "physnets"), "for example, physnets: [routed]"
    if not bgp.neighbors:
        hint = "for example, neighbors: [{address: 10.0.0.1, asn: 64600}]"
        yield f"'bgp' of {host.name} has no neighbor to advertise routes to", (*path, "neighbors"), hint
    for index, physnet in enumerate(bgp.physnets):
        where: Path = (*path, "physnets", index)
        if physnet in bgp.physnets[:index]:
            yield f"physnet {physnet} is listed twice", where, "remove the duplicate"
        if physnet in host.uplinks:
            message = f"{host.name} lists {physnet} in both 'uplinks' and 'bgp'"
            yield message, where, "use either an uplink (layer 2) or BGP (routed)"
    yield from _neighbor_problems(path, host.name, host.address, [each.address for each in bgp.neighbors])


def _neighbor_problems(path: Path, name: str, own: str, addresses: Sequence[str]) -> Iterator[FieldProblem]:
    for index, address in enumerate(addresses):
        where = (*path, "neighbors", index, "address")
        if address == own:
            yield f"neighbor {address} is {name} itself", where, "use the address of the upstream router"
        if address in addresses[:index]:
            yield f"neighbor {address} is listed twice", where, "remove the duplicate"


def cross_host_bgp_problems(hosts: Sequence[HostFields]) -> Iterator[FieldProblem]:
    """Yield a problem for each physical network that one host routes to and another has an uplink to."""
    by_uplink = {physnet: host.name for host in reversed(hosts) for physnet in host.uplinks}
    for at, host in enumerate(hosts):
        for index, physnet in enumerate(host.bgp.physnets if host.bgp is not None else ()):
            other = by_uplink.get(physnet, host.name)
            if other != host.name:
                message = f"{host.name} routes to {physnet}, but {other} has an uplink to it"
                hint = "all hosts must reach a physical network the same way: by uplinks or by BGP"
                yield message, ("hosts", at, "bgp", "physnets", index), hint


_HOST_NAME = re.compile(NAME_PATTERN)
_ROLES = tuple(role.value for role in Role)
_MAX_CENTRALS = 7
_ACTIVE_BACKUP_FIELDS = ("databases", "address", "load_balancer", "witness", "accepted_risk")
_ACTIVE_BACKUP_SIZES = (1, 2, 3)
"""Allowed numbers of central hosts with active-backup. The first host is alone until the second has joined."""


@dataclass(frozen=True, slots=True)
class ClusterFile:
    """A valid cluster file and its warnings."""

    cluster: Cluster
    warnings: tuple[Problem, ...] = ()


def parse_cluster(text: str, file: str = "cluster.yaml") -> ClusterFile:
    """Parse a cluster file. Raises UserError (`bad_input`) with all problems."""
    documents, problems = load(text, file)
    if len(documents) != 1 or not isinstance(documents[0].value, dict):
        message = "a cluster file must be a single YAML mapping with the fields name and hosts"
        raise bad_input(file, [*problems, Problem(message=message, file=file, line=1)])
    return read_cluster(documents[0], file, problems)


def read_cluster(located: Located, file: str = "", problems: Sequence[Problem] = ()) -> ClusterFile:
    """Build the cluster from a loaded mapping. `problems` are those that loading has already found."""
    reader = _Reader(located, file)
    cluster = reader.cluster()
    if cluster is None or problems or reader.problems:
        raise bad_input(file, [*problems, *reader.problems])
    return ClusterFile(cluster, tuple(reader.warnings))


def render_cluster(cluster: Cluster) -> str:
    """Return a cluster file that `parse_cluster` parses into the same cluster."""
    return yaml_text(cluster_fields(cluster))


def cluster_fields(cluster: Cluster) -> dict[str, Any]:
    """Return the fields of the cluster file for a cluster."""
    hosts = []
    for host in cluster.hosts:
        fields: dict[str, Any] = {
            "name": host.name,
            "address": host.address,
            "roles": [role.value for role in Role if role in host.roles],
        }
        if host.uplinks:
            fields["uplinks"] = dict(host.uplinks)
        if host.underlay_interface:
            fields["underlay_interface"] = host.underlay_interface
        if host.zone:
            fields["zone"] = host.zone
        if host.weight != 1:
            fields["weight"] = host.weight
        if host.bgp is not None:
            fields["bgp"] = render_bgp(host.bgp)
        hosts.append(fields | ovn_settings(host))
    bfd, times = cluster.own_bfd, cluster.gateways
    return {
        "name": cluster.name,
        "datapath": cluster.datapath,
        "underlay_mtu": cluster.underlay_mtu,
        "election_timer_ms": cluster.election_timer_ms,
        **({"inactivity_probe_ms": cluster.inactivity_probe_ms} if cluster.inactivity_probe_ms else {}),
        "timers": cluster.timers.value,
        **({"bfd": {"min_rx_ms": bfd.min_rx_ms, "min_tx_ms": bfd.min_tx_ms, "mult": bfd.mult}} if bfd else {}),
        **({"gateways": GatewayFields(**asdict(times)).model_dump()} if times != GatewaySettings() else {}),
        **({"tls": cluster.tls} if cluster.tls else {}),
        **({"unencrypted": list(cluster.unencrypted)} if cluster.unencrypted else {}),
        **{
            name: value
            for name in _ACTIVE_BACKUP_FIELDS
            if cluster.is_active_backup and (value := getattr(cluster, name))
        },
        **({"manage_foreign_routers": True} if cluster.manage_foreign_routers else {}),
        **({"connection_replication": mode} if (mode := cluster.connection_replication) != "planned" else {}),
        **({"ipsec": cluster.ipsec.value} if cluster.ipsec is not IpsecStage.OFF else {}),
        "hosts": hosts,
    }


def _host(fields: HostFields) -> Host:
    own = {"roles": frozenset(map(Role, fields.roles)), "uplinks": dict(fields.uplinks)}
    return Host(**{**dict(fields), **own, "bgp": bgp_from_fields(fields.bgp) if fields.bgp is not None else None})


class _Reader:
    """Validates the single document of a cluster file."""

    def __init__(self, located: Located, file: str) -> None:
        self._located = located
        self._file = file
        self.problems: list[Problem] = []
        self.warnings: list[Problem] = []

    def cluster(self) -> Cluster | None:
        """Return the cluster, or return None and record the reasons in `problems`."""
        given = normalized(ClusterFields, self._located.value, (), self._located)
        try:
            fields = ClusterFields.model_validate(given, strict=True)
        except ValidationError as error:
            for path, message, hint in explain(error, ClusterFields, self._located.texts):
                self.problems.append(self._problem(message, path, hint))
            return None
        for at, host in enumerate(fields.hosts):
            self.problems.extend(self._host(at, host))
        self.problems.extend(self._duplicates(fields.hosts))
        self.problems.extend(self._problem(*found) for found in cross_host_bgp_problems(fields.hosts))
        self.problems.extend(self._problem(*found) for found in chassis_name_problems(fields.hosts))
        self.problems.extend(self._problem(*found) for found in tunnel_address_problems(fields))
        self.problems.extend(self._times(fields.gateways))
        self.problems.extend(self._address(fields))
        if fields.ipsec != "off" and (fields.datapath == "netdev" or not fields.tls):
            message = "encrypted tunnels need TLS and the kernel datapath"
            self.problems.append(self._problem(message, ("ipsec",), "see `ovenbird docs encrypt-tunnels`"))
        if self.problems:
            return None
        hosts = tuple(_host(host) for host in fields.hosts)
        plain = {name: value for name, value in fields if name not in ("hosts", "timers", "bfd", "gateways")}
        plain["ipsec"] = IpsecStage(fields.ipsec)
        own_bfd = Bfd(**dict(fields.bfd)) if fields.bfd else None
        times = GatewaySettings(**dict(fields.gateways))
        cluster = Cluster(**plain, hosts=hosts, timers=Timers(fields.timers), own_bfd=own_bfd, gateways=times)
        self.problems.extend(self._quorum(cluster))
        self.warnings.extend(self._warnings(cluster))
        self.warnings.extend(self._problem(*found) for found in ignored_keys(given, (), self._located))
        return cluster

    def _problem(self, message: str, path: Path, hint: str = "") -> Problem:
        return Problem(message=message, file=self._file, line=self._located.line_of(path), hint=hint)

    def _host(self, at: int, host: HostFields) -> Iterator[Problem]:
        if not _HOST_NAME.fullmatch(host.name):
            reason = "the name is also the chassis name, so it must be 1 to 63 characters of a-z, 0-9, '-' and '.'"
            hint = reason if "@" in host.name else f"{name_hint(host.name).split(';')[0]}; {reason}"
            yield self._problem(f"{host.name!r} is not a valid host name", ("hosts", at, "name"), hint)
        for index, role in enumerate(host.roles):
            if role not in _ROLES:
                yield self._problem(f"unknown role {role!r}", ("hosts", at, "roles", index), did_you_mean(role, _ROLES))
        if not host.roles:
            yield self._problem(f"host {host.name} has no role", ("hosts", at, "roles"), f"known: {', '.join(_ROLES)}")
        seen: dict[str, str] = {}
        for physnet, interface in host.uplinks.items():
            if (other := seen.setdefault(interface, physnet)) != physnet:
                message = f"interface {interface!r} is the uplink of both {physnet} and {other}"
                yield self._problem(
                    message, ("hosts", at, "uplinks", physnet), "use a separate interface for each physical network"
                )
        for found in (*bgp_problems(at, host), *bridge_problems(at, host)):
            yield self._problem(*found)

    def _duplicates(self, hosts: tuple[HostFields, ...]) -> Iterator[Problem]:
        for field in ("name", "address"):
            first: dict[str, int] = {}
            for at, host in enumerate(hosts):
                value = getattr(host, field)
                before = first.setdefault(value, at)
                if before != at:
                    line = self._located.line_of(("hosts", before, field))
                    message = f"two hosts have the {field} {value}; the first is on line {line}"
                    yield self._problem(message, ("hosts", at, field), f"each host needs a unique {field}")

    def _times(self, times: GatewayFields) -> Iterator[Problem]:
        if times.longest_hold_down_s < times.hold_down_s:
            message = f"longest_hold_down_s ({times.longest_hold_down_s} s) is less than hold_down_s"
            given = "longest_hold_down_s" if "longest_hold_down_s" in times.model_fields_set else "hold_down_s"
            yield self._problem(
                message, ("gateways", given), f"set longest_hold_down_s to at least {times.hold_down_s}"
            )

    def _address(self, fields: ClusterFields) -> Iterator[Problem]:
        if fields.databases == "raft":
            for name in _ACTIVE_BACKUP_FIELDS[1:]:
                if getattr(fields, name):
                    message = f"'{name}' applies only to active-backup databases, but this cluster uses Raft"
                    yield self._problem(message, (name,), "remove it, or set databases: active-backup")
        elif not fields.address:
            message = "active-backup databases need a virtual IP"
            yield self._problem(message, ("databases",), "set 'address' to an unused address in the underlay network")
        elif host := next((host for host in fields.hosts if host.address == fields.address), None):
            message = f"{fields.address} is the address of host {host.name}, so it cannot be the virtual IP"
            yield self._problem(message, ("address",), "choose an address that no host uses")

    def _quorum(self, cluster: Cluster) -> Iterator[Problem]:
        count = len(cluster.centrals)
        if cluster.is_active_backup:
            if count not in _ACTIVE_BACKUP_SIZES:
                hint = "use 2, or 3 to survive the failure of two hosts; for more hosts, set databases: raft"
                yield self._problem(
                    f"active-backup databases cannot run on {count} central hosts", ("databases",), hint
                )
            return
        if not count:
            hint = "give 1, 3 or 5 hosts the role central"
            yield self._problem("no host has the role central, which runs the databases", ("hosts",), hint)
        elif count > _MAX_CENTRALS:
            hint = "use 3 or 5; more members slow down every write without making the cluster safer"
            yield self._problem(f"too many hosts ({count}) have the role central", ("hosts",), hint)

    def _warnings(self, cluster: Cluster) -> Iterator[Problem]:
        count = len(cluster.centrals)
        if count and count % 2 == 0 and not cluster.is_active_backup:
            message = (
                f"{count} central hosts tolerate no more failures than {count - 1}, and failures are more frequent"
            )
            yield self._problem(message, ("hosts",), "give the role central to 1, 3 or 5 hosts")
        gateways = [(at, host) for at, host in enumerate(cluster.hosts) if Role.GATEWAY in host.roles]
        for at, host in gateways:
            if not host.physnets:
                message = f"gateway {host.name} has no uplinks, so no router can be active on it"
                yield self._problem(message, ("hosts", at), "add uplinks: {physnet: interface}")
        if not gateways:
            yield self._problem("no host has the role gateway, so workloads cannot reach external networks", ("hosts",))
        if cluster.bfd.detect_ms < 60:
            message = (
                f"BFD would declare a gateway down after {cluster.bfd.detect_ms} ms, but a busy host can be "
                "delayed for longer"
            )
            yield self._problem(message, ("bfd",), "use a detection time of at least 60 ms")
