"""What Corosync and Pacemaker must know of a cluster, and whether it may run so.

Two hosts that lose sight of each other cannot tell who is to go on: a third vote has to. `obstacles` is the rule that
refuses two hosts without it. Fences, which switch the other host off, are for people to set up in Pacemaker.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from ipaddress import ip_address, ip_interface

from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import Problem, Refused, UserError

RISK = "two-actives"
"""By this name people accept that two hosts without a witness may both become active."""
MAX_HOSTS = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """The central hosts of a cluster with active-backup databases."""

    cluster: str
    hosts: Mapping[str, str]
    """Name -> underlay address."""
    address: str = ""
    """Follows the active databases; "": a load balancer has it."""
    prefix_length: int = 0
    """Of the network in which `address` lies."""
    witness: str = ""
    """Address of the machine with the third vote."""
    accepted_risk: str = ""

    @property
    def uses_witness(self) -> bool:
        """Whether the witness has a vote: three hosts have a majority among themselves."""
        return bool(self.witness) and len(self.hosts) == 2

    @property
    def is_two_node(self) -> bool:
        """Whether two hosts have nobody between them."""
        return len(self.hosts) == 2 and not self.witness


def site_of(cluster: Cluster, *, prefix_length: int = 0) -> Site:
    """Return what a cluster's description says of this."""
    return Site(
        cluster=cluster.name,
        hosts={host.name: host.address for host in cluster.centrals},
        address="" if cluster.load_balancer else cluster.address,
        prefix_length=prefix_length,
        witness=cluster.witness,
        accepted_risk=cluster.accepted_risk,
    )


def node_number(address: str) -> int:
    """Return the number of a host in Corosync, 1 to 65535.

    Each host writes its own corosync.conf, and all must agree, whatever they have missed. So the number follows from
    the address alone.
    """
    return int.from_bytes(hashlib.sha256(address.encode()).digest()[:4]) % 65535 + 1


def site_on(cluster: Cluster, own: Iterable[str]) -> Site:
    """Return the same with the prefix of the common address; `own` and errors as in `prefix_length`."""
    if cluster.load_balancer:
        return site_of(cluster)
    hosts = [host.address for host in cluster.centrals]
    return site_of(cluster, prefix_length=prefix_length(cluster.address, hosts, own))


def prefix_length(address: str, hosts: Iterable[str], own: Iterable[str]) -> int:
    """Return how long the prefix of the network is in which a common address lies.

    `hosts`: addresses of the central hosts; `own`: those of one of them with their prefixes, such as `10.0.0.1/24`.
    Raises UserError where the address cannot move between them.
    """
    message = ""
    if address in hosts:
        message = f"{address} is the address of a host, and cannot move to another one"
    networks = [ip_interface(each).network for each in own]
    around = [each for each in networks if ip_address(address) in each and each.num_addresses > 2]
    if not message and not around:
        there = ", ".join(map(str, networks)) or "none"
        message = f"{address} is in no network of this host ({there}): nobody would reach it here"
    if not message and all(ip_address(address) in {each[0], each[-1]} for each in around):
        message = f"{address} is no address of a host in {around[0]}"
    if message:
        raise UserError(message, subject=address, hint="choose a free one in the network that the central hosts share")
    return max(each.prefixlen for each in around)


def check(site: Site) -> None:
    """Raise Refused with all that speaks against running databases so."""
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
    """Yield what speaks against running databases so."""
    if len(site.hosts) > MAX_HOSTS:
        message = f"{len(site.hosts)} hosts would keep active-backup databases: {', '.join(site.hosts)}"
        yield Problem(message=message, hint="two or three do; give the others roles without `central`")
    numbers: dict[int, str] = {}
    for name, address in site.hosts.items():
        if (other := numbers.setdefault(node_number(address), name)) != name:
            message = f"Corosync cannot tell {address} of {name} from {site.hosts[other]} of {other}"
            yield Problem(message=message, hint="give one of them another address")
    if len(site.hosts) == 2 and not (site.witness or site.accepted_risk == RISK):
        message = f"when {' and '.join(site.hosts)} lose sight of each other, two could be active"
        hint = (
            "any third machine can decide then: `ovenbird host add NAME --witness` prints what to type there. "
            f"Who has none accepts the risk: `ovenbird init --accept-risk {RISK}`, or accepted_risk of the cluster"
        )
        yield Problem(message=message, hint=hint)
