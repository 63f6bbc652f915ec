"""The cluster settings that Corosync and Pacemaker need, and the checks that they are safe.

Two partitioned hosts cannot decide which one stays active without a tiebreaker. `site_problems` therefore rejects two
hosts without a witness unless the risk is accepted. Fencing is configured separately by the operator.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_interface

from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import Problem, Refused, UserError

RISK = "two-actives"
"""The stored value with which an operator accepts the risk of split brain between two hosts without a witness."""
MAX_HOSTS = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """The central hosts of a cluster with active-backup databases."""

    cluster: str
    hosts: Mapping[str, str]
    """Name -> underlay address."""
    second_links: Mapping[str, str] = field(default_factory=dict)
    """Name -> tunnel address, if all have one."""
    address: str = ""
    """The virtual IP of the active databases, or "" if a load balancer provides the address."""
    prefix_length: int = 0
    """Prefix length of the network that contains `address`."""
    witness: str = ""
    """Address of the witness."""
    accepted_risk: str = ""

    @property
    def uses_witness(self) -> bool:
        """Whether the witness has a vote. Three hosts have quorum without it."""
        return bool(self.witness) and len(self.hosts) == 2

    @property
    def is_two_node(self) -> bool:
        """Whether there are two hosts and no witness."""
        return len(self.hosts) == 2 and not self.witness


def site_of(cluster: Cluster, *, prefix_length: int = 0) -> Site:
    """Return the site of a cluster configuration."""
    return Site(
        second_links={host.name: host.endpoint for host in cluster.centrals if cluster.has_second_corosync_link},
        cluster=cluster.name,
        hosts={host.name: host.address for host in cluster.centrals},
        address="" if cluster.load_balancer else cluster.address,
        prefix_length=prefix_length,
        witness=cluster.witness,
        accepted_risk=cluster.accepted_risk,
    )


def node_number(address: str) -> int:
    """Return a host's Corosync node ID, from 1 to 65535.

    Each host writes its own corosync.conf, and all must agree even if they have missed updates. The ID therefore
    depends only on the address.
    """
    return int.from_bytes(hashlib.sha256(address.encode()).digest()[:4]) % 65535 + 1


def site_on(cluster: Cluster, own: Iterable[str]) -> Site:
    """Return the site including the prefix length of the virtual IP. For `own` and errors, see `prefix_length`."""
    if cluster.load_balancer:
        return site_of(cluster)
    hosts = [host.address for host in cluster.centrals]
    return site_of(cluster, prefix_length=prefix_length(cluster.address, hosts, own))


def prefix_length(address: str, hosts: Iterable[str], own: Iterable[str]) -> int:
    """Return the prefix length of the network that contains a virtual IP.

    `hosts` are the addresses of the central hosts. `own` are the addresses of one of them with their prefixes, such as
    `10.0.0.1/24`. Raises UserError if the virtual IP cannot move between the hosts.
    """
    message = ""
    if address in hosts:
        message = f"{address} is the address of a host and cannot be used as a virtual IP"
    networks = [ip_interface(each).network for each in own]
    around = [each for each in networks if ip_address(address) in each and each.num_addresses > 2]
    if not message and not around:
        there = ", ".join(map(str, networks)) or "none"
        message = f"{address} is not in any network of this host ({there}), so it would be unreachable"
    if not message and all(ip_address(address) in {each[0], each[-1]} for each in around):
        message = f"{address} is not a usable host address in {around[0]}"
    if message:
        raise UserError(
            message, subject=address, hint="choose a free address in the network that the central hosts share"
        )
    return max(each.prefixlen for each in around)


def check(site: Site) -> None:
    """Raise Refused with all problems of this site."""
    if problems := list(site_problems(site)):
        first, *others = problems
        raise Refused(
            first.message,
            code="unsafe_site",
            subject=site.cluster,
            hint=first.hint,
            problems=problems if others else (),
        )


def site_problems(site: Site) -> Iterator[Problem]:
    """Yield the reasons why the databases cannot run safely on this site."""
    if len(site.hosts) > MAX_HOSTS:
        message = f"active-backup databases cannot run on {len(site.hosts)} hosts: {', '.join(site.hosts)}"
        yield Problem(
            message=message, hint="use two or three central hosts, and remove the role `central` from the others"
        )
    numbers: dict[int, str] = {}
    for name, address in site.hosts.items():
        if (other := numbers.setdefault(node_number(address), name)) != name:
            message = f"{name} ({address}) and {other} ({site.hosts[other]}) would get the same Corosync node ID"
            yield Problem(message=message, hint="give one of them another address")
    if len(site.hosts) == 2 and not (site.witness or site.accepted_risk == RISK):
        message = (
            f"a network partition between {' and '.join(site.hosts)} could cause split brain, with both hosts active"
        )
        hint = (
            "add any third machine as a witness: `ovenbird host add NAME --witness` prints the command to run there. "
            "To run without one, use `ovenbird init --accept-risk split-brain`, "
            f"or set `accepted_risk: {RISK}` in the Cluster object"
        )
        yield Problem(message=message, hint=hint)
