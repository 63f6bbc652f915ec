"""Health rules for tunnels, based on the agents' probes (`plan.chassis.tunnels`). Pure.

| rule | triggers when | status |
|---|---|---|
| tunnel.down | a tunnel in use returns no probes, although the peer is up and able to reply | degraded |
| tunnel.mtu | a tunnel returns small probes, but none of the size of the underlay MTU | degraded |
| tunnel.nic_mtu | a host's underlay interface has an MTU below the cluster's | degraded |
| tunnel.unknown | a host has not been able to probe for `UNKNOWN_GRACE_S` | unknown |
"""

import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from ovenbird.model.cluster import IpsecStage
from ovenbird.model.reports.sections import TunnelsReport
from ovenbird.plan.chassis.tunnels import FAILED_LOSSES, ROUND_S
from ovenbird.plan.status.bfd_sessions import down_by_bfd, sessions_needed
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Reason, Remedy, degraded, unknown
from ovenbird.plan.status.rule import Rule

MAX_NAMED = 5

Pair = tuple[str, str]
"""Two hosts, sorted."""


def tunnel_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the tunnels, omitting faults that other rules report for a host or a BFD session."""
    dead = down_by_bfd(snapshot)
    reports = {
        host: report.facts.tunnels
        for host, report in sorted(snapshot.reports.items())
        if report.facts.tunnels is not None and host not in dead
    }
    mtu, ipsec = snapshot.underlay_mtu, snapshot.ipsec
    narrow = {host: report for host, report in reports.items() if 0 < report.interface_mtu < mtu + ipsec.overhead_bytes}
    yield from (_interface_mtu_too_small(host, report, mtu, ipsec) for host, report in narrow.items())
    yield from _unmeasured(snapshot, reports)
    faults = [(host, fault) for host, report in reports.items() for fault in report.faults if fault.peer not in dead]
    # A reply to a small probe proves that the peer is up, even if the same fault blocks its reports.
    path_mtus = {_pair(host, fault.peer): fault.path_mtu for host, fault in faults if fault.path_mtu}
    answering = _responsive_hosts(snapshot, reports)
    silent = {_pair(host, fault.peer) for host, fault in faults if not fault.path_mtu and fault.peer in answering}
    for host, peers in by_host(silent - path_mtus.keys() - _bfd_down(snapshot)):
        yield tunnel_down(host, peers, ipsec)
    for host, peers in by_host({pair for pair in path_mtus if narrow.keys().isdisjoint(pair)}):
        yield tunnel_too_small(host, peers, min(path_mtus[_pair(host, peer)] for peer in peers), mtu, ipsec)


def tunnel_traffic(ipsec: IpsecStage) -> str:
    """Return what a firewall must allow."""
    return "ESP as well as UDP port 6081" if ipsec.encrypts else "UDP port 6081"


def _plus_esp(ipsec: IpsecStage) -> str:
    return f" plus {ipsec.overhead_bytes} bytes for IPsec" if ipsec.overhead_bytes else ""


def tunnel_down(host: str, peers: Sequence[str], ipsec: IpsecStage = IpsecStage.OFF) -> Reason:
    """Return the reason for one host's tunnels that pass no traffic."""
    message = f"{_tunnels(host, peers)} {'is' if len(peers) == 1 else 'are'} down: probes get no reply"
    place = f"{host}, on {peers[0]} and between them" if len(peers) == 1 else f"{host} and upstream of it"
    hint = f"allow {tunnel_traffic(ipsec)} in both directions: check the firewalls on {place} (`nft list ruleset`)"
    return degraded(Rule.TUNNEL_DOWN, _subject(host, peers), message, Remedy(hint)).on(*_concerned(host, peers))


def tunnel_too_small(host: str, peers: Sequence[str], path_mtu: int, underlay_mtu: int, ipsec: IpsecStage) -> Reason:
    """Return the reason for one host's tunnels that pass only small packets."""
    needed = underlay_mtu + ipsec.overhead_bytes
    message = (
        f"{_tunnels(host, peers)} {'drops' if len(peers) == 1 else 'drop'} full-size packets: "
        f"the path MTU is about {path_mtu + ipsec.overhead_bytes}, underlay_mtu is {underlay_mtu}{_plus_esp(ipsec)}"
    )
    hint = (
        f"set MTU {needed} on every interface and switch port on the path; "
        f"test it on {host} with `ping -M do -s {needed - 28}` to {peers[0]}"
    )
    return degraded(Rule.TUNNEL_MTU, _subject(host, peers), message, Remedy(hint)).on(*_concerned(host, peers))


def _interface_mtu_too_small(host: str, report: TunnelsReport, mtu: int, ipsec: IpsecStage) -> Reason:
    message = (
        f"the underlay interface {report.interface} of {host} has MTU {report.interface_mtu}, "
        f"below the cluster's underlay_mtu of {mtu}{_plus_esp(ipsec)}: full-size packets are lost"
    )
    command = shlex.join(["ip", "link", "set", report.interface, "mtu", str(mtu + ipsec.overhead_bytes)])
    remedy = Remedy.run(host, command, "and set the same MTU in its network configuration")
    return degraded(Rule.TUNNEL_NIC_MTU, host, message, remedy)


def _unmeasured(snapshot: Snapshot, reports: Mapping[str, TunnelsReport]) -> Iterator[Reason]:
    registered = [one for one in snapshot.chassis if one.registered is not False]
    for one in registered if len(registered) > 1 else ():
        if one.name in reports and (why := reports[one.name].unmeasured) and not one.dead_daemons:
            hint = f"On {one.name}, run `ovs-vsctl show` and see ovs-vswitchd.log"
            yield unknown(
                Rule.TUNNEL_UNKNOWN, one.name, f"the tunnels of {one.name} are not being probed: {why}", Remedy(hint)
            )


def _responsive_hosts(snapshot: Snapshot, reports: Mapping[str, TunnelsReport]) -> set[str]:
    """Return the hosts that should reply to probes. A host that lost power has an older heartbeat than the fault."""
    return {
        one.name
        for one in snapshot.chassis
        if one.name in reports and reports[one.name].answers
        if one.heartbeat_age_s is not None and one.heartbeat_age_s < FAILED_LOSSES * ROUND_S
    }


def _bfd_down(snapshot: Snapshot) -> set[Pair]:
    down = {_pair(one.host, one.peer) for one in snapshot.bfd if one.up is False and one.host in snapshot.reports}
    return down.intersection(sessions_needed(snapshot.routers or ())) if down else down


def by_host(pairs: Collection[Pair]) -> Iterator[tuple[str, list[str]]]:
    """Yield each pair once, grouped under the host that occurs in the most pairs."""
    left = sorted(pairs)
    while left:
        counts = Counter(host for pair in left for host in pair)
        host = max(sorted(counts), key=counts.__getitem__)
        yield host, [first if second == host else second for first, second in left if host in (first, second)]
        left = [pair for pair in left if host not in pair]


def _pair(one: str, other: str) -> Pair:
    return min(one, other), max(one, other)


def _concerned(host: str, peers: Sequence[str]) -> tuple[str, ...]:
    """One tunnel can be broken at either end. Several are broken at the host that they share."""
    return (host, *peers) if len(peers) == 1 else (host,)


def _subject(host: str, peers: Sequence[str]) -> str:
    return "-".join(sorted(_concerned(host, peers)))


def _tunnels(host: str, peers: Sequence[str]) -> str:
    if len(peers) == 1:
        return f"the Geneve tunnel between {host} and {peers[0]}"
    more = f" and {len(peers) - MAX_NAMED} more" if len(peers) > MAX_NAMED else ""
    return f"the Geneve tunnels from {host} to {', '.join(peers[:MAX_NAMED])}{more}"
