"""The health rule for VLAN networks, based on the beacons that hosts exchange (`host.chassis.vlans.beacons`). Pure."""

from collections import defaultdict
from collections.abc import Iterator

from ovenbird.model.problems import first_few
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Reason, Remedy, degraded
from ovenbird.plan.status.rule import Rule


def vlan_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Report the hosts that hear nobody on a VLAN that others have too. A host that is alone is not checked."""
    by_vlan = defaultdict[str, dict[str, bool]](dict)
    for host, report in sorted(snapshot.reports.items()):
        for vlan, is_heard in report.facts.vlans.items():
            by_vlan[vlan][host] = is_heard
    alike = defaultdict[tuple[tuple[str, ...], str, bool], list[str]](list)
    for vlan, hosts in sorted(by_vlan.items()):
        if len(hosts) > 1 and (silent := tuple(host for host, is_heard in hosts.items() if not is_heard)):
            physnet, _, tag = vlan.rpartition(":")
            alike[silent, physnet, len(silent) == len(hosts)].append(tag)
    for (silent, physnet, are_all), tags in alike.items():
        hosts_text, vlans = first_few(silent), f"VLAN {first_few(tags)} of {physnet}"
        message = (
            f"{vlans} passes no frames between {hosts_text}" if are_all else f"{vlans} does not reach {hosts_text}"
        )
        hint = f"Tag that VLAN on the switch ports of the uplinks of {hosts_text}, and between the switches"
        yield degraded(Rule.HOST_VLAN_MISSING, silent[0], message, Remedy(hint)).on(*silent)
