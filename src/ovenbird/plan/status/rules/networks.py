"""Health rules that say which of a host's networks or links has failed. Pure."""

from collections.abc import Iterator, Sequence

from ovenbird.model.cluster import Host
from ovenbird.model.problems import first_few
from ovenbird.model.reports.heartbeat import MISSED_HEARTBEAT_S, is_reporting
from ovenbird.plan.gateways.snapshot import answers_probes
from ovenbird.plan.status.bfd_sessions import down_by_bfd, reports_without_tunnels
from ovenbird.plan.status.observation import Reach, Snapshot
from ovenbird.plan.status.reason import Reason, Remedy, degraded
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.tunnels import tunnel_traffic

MANAGEMENT, TUNNELS = Rule.HOST_MANAGEMENT_NETWORK, Rule.HOST_TUNNEL_NETWORK


def without_management(snapshot: Snapshot) -> list[str]:
    """Return the hosts that answer on the tunnel network only."""
    reports = {name: one.facts.tunnels for name, one in snapshot.reports.items() if snapshot.is_store_readable}

    def answers_others(host: Host) -> bool:
        # While a host's own report is recent, the others may not have missed it yet.
        return host.is_chassis and host.name not in snapshot.reports and bool(answers_probes(host.name, reports))

    return [
        host.name
        for host in snapshot.hosts
        if host.has_tunnel_network
        and (contact := snapshot.contacts.get(host.name))
        and contact.reach is Reach.NO_ANSWER
        if contact.answers_on_tunnel_network or answers_others(host)
    ]


def management_failure(observer: str, hosts: Sequence[str]) -> tuple[str, Remedy]:
    """Return the message and the remedy for hosts that the observer reaches on the tunnel network only."""
    message = f"the management network between {observer} and {first_few(hosts)} has failed; the tunnel network works"
    hint = "Repair the management network. Do not restart its hosts: they keep forwarding, but follow no changes"
    return message, Remedy(hint)


def network_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the management network, the tunnel network and the bonds."""
    for name in without_management(snapshot):
        yield degraded(MANAGEMENT, name, *management_failure(snapshot.observer, [name]))
    yield from _tunnel_network(snapshot)
    for name, report in sorted(snapshot.reports.items()):
        for bond, state in report.facts.bonds.items():
            if state.up and state.down:
                message = (
                    f"{bond} of {name} has lost redundancy: {', '.join(state.down)} down, {', '.join(state.up)} up"
                )
                show = "`ovs-appctl bond/show`" if state.bridge else "/proc/net/bonding"
                hint = f"Check the cable, the switch port and LACP of each member that is down; see {show} on its host"
                yield degraded(Rule.HOST_BOND, name, message, Remedy(hint))


def _tunnel_network(snapshot: Snapshot) -> Iterator[Reason]:
    hosts = [host for host in snapshot.hosts if host.has_tunnel_network and host.name in snapshot.reports]
    up = {one.name for one in snapshot.chassis if is_reporting(one.heartbeat_age_s, MISSED_HEARTBEAT_S)}
    reports = {name: one.facts.tunnels for name, one in snapshot.reports.items() if name in up}
    able = {name for name, one in reports.items() if one and one.answers and not snapshot.reports[name].facts.yielded}
    witnesses, dead = {name: reports[name] for name in able}, down_by_bfd(snapshot) if hosts else ()
    for host in hosts:
        name, own = host.name, reports.get(host.name)
        if own is not None and own.has_address is False:
            message = f"{name} does not have its tunnel address {host.endpoint}"
            hint = f"On {name}, find its interface with `ip -brief address`; if that is down, run `ip link set NAME up`"
            yield degraded(TUNNELS, name, message, Remedy(f"{hint}, and see `ovenbird docs production-layout#steps`"))
        elif own is not None and name in able:
            # A host that has just lost power still has a heartbeat, but its last report has working tunnels.
            is_silent = answers_probes(name, witnesses) is False and bool(own.silent or own.faults)
            if is_silent or (name in dead and reports_without_tunnels(snapshot, name)):
                message = f"the tunnel network of {name} ({host.endpoint}) has failed; its management network works"
                hint = f"Check the links and switches of the tunnel network, and allow {tunnel_traffic(snapshot.ipsec)}"
                yield degraded(TUNNELS, name, message, Remedy(hint))
