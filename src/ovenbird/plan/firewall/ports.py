"""Every port that Ovenbird and its daemons use between machines. docs/requirements.md has the same table."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from ovenbird.model.cluster import IKE_PORT, JOIN_PORT, MIGRATION_PORT, REPLICATION_PORT, Database, Role

WITNESS_PORT = 5403
_NB, _SB, _OWN = Database.NB, Database.SB, Database.OVENBIRD


class Group(Enum):
    """Machines that use the same ports."""

    HOSTS = "every host"
    CENTRAL = "central hosts"
    NOT_CENTRAL = "hosts that are not central"
    RAFT = "central hosts, with Raft"
    ACTIVE_BACKUP = "central hosts, with active-backup"
    CHASSIS = "gateways and compute hosts"
    GATEWAYS = "gateways"
    WITNESS = "the witness"
    BGP = "gateways with `bgp`, and their neighbors"


@dataclass(frozen=True, slots=True)
class Service:
    """Ports with one purpose."""

    name: str
    protocol: str
    ports: tuple[int, ...]
    servers: Group
    clients: Group
    is_optional: bool = False


GENEVE = Service("Geneve", "udp", (6081,), Group.CHASSIS, Group.CHASSIS)
_COROSYNC = Service("Corosync", "udp", (5405,), Group.ACTIVE_BACKUP, Group.ACTIVE_BACKUP)
TUNNEL_SERVICES = (GENEVE, _COROSYNC)
"""What uses a separate tunnel network."""
ESP = "esp"
IPSEC_SERVICES = (
    Service("IKE", "udp", (IKE_PORT,), Group.CHASSIS, Group.CHASSIS),
    Service("IPsec", ESP, (0,), Group.CHASSIS, Group.CHASSIS),
)
"""What encrypted tunnels need in addition. ESP has no ports."""
SERVICES = (
    Service("API", "tcp", (JOIN_PORT,), Group.CENTRAL, Group.HOSTS),
    Service("databases", "tcp", (_SB.client_port, _OWN.client_port), Group.CENTRAL, Group.HOSTS),
    Service("databases", "tcp", (_NB.client_port,), Group.CENTRAL, Group.CENTRAL),
    Service("databases", "tcp", (_SB.central_port, _OWN.central_port), Group.CENTRAL, Group.CENTRAL),
    Service("Raft", "tcp", tuple(database.raft_port for database in Database), Group.RAFT, Group.RAFT),
    _COROSYNC,
    Service("corosync-qnetd", "tcp", (WITNESS_PORT,), Group.WITNESS, Group.ACTIVE_BACKUP),
    GENEVE,
    Service("BGP", "tcp", (179,), Group.BGP, Group.BGP),
    Service("BFD", "udp", (3784,), Group.BGP, Group.BGP),
    Service("monitoring", "tcp", (JOIN_PORT,), Group.NOT_CENTRAL, Group.CENTRAL, is_optional=True),
    Service("connection replication", "tcp", (REPLICATION_PORT,), Group.GATEWAYS, Group.GATEWAYS, is_optional=True),
    Service("live migration", "tcp", (MIGRATION_PORT,), Group.CHASSIS, Group.CHASSIS, is_optional=True),
)


def groups_of(roles: Collection[Role], *, is_active_backup: bool) -> frozenset[Group]:
    """Return the groups of a host with these roles."""
    central = (Group.CENTRAL, Group.ACTIVE_BACKUP if is_active_backup else Group.RAFT)
    chassis = [Group.CHASSIS] if Role.GATEWAY in roles or Role.COMPUTE in roles else []
    chassis += [Group.GATEWAYS] if Role.GATEWAY in roles else []
    return frozenset({Group.HOSTS, *chassis, *(central if Role.CENTRAL in roles else [Group.NOT_CENTRAL])})


def port_ranges(ports: Iterable[int], separator: str = "-") -> list[str]:
    """Return the ports in order, with consecutive ones merged into ranges."""
    runs: list[list[int]] = []
    for port in sorted(set(ports)):
        if runs and runs[-1][-1] == port - 1:
            runs[-1][1:] = [port]
        else:
            runs.append([port])
    return [separator.join(map(str, run)) for run in runs]
