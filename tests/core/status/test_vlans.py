"""Which hosts `status` names for the beacons that they hear."""

from types import SimpleNamespace

import pytest

from ovenbird.model.reports.facts import HostFacts
from ovenbird.plan.status.observation import Report
from ovenbird.plan.status.rules.vlans import vlan_rules


@pytest.mark.parametrize(
    ("heard", "messages"),
    [
        ({"h1": True, "h2": True}, []),
        ({"h1": False}, []),
        ({"h1": False, "h2": None}, []),
        ({"h1": True, "h2": True, "h3": False}, ["VLAN 7 of ext does not reach h3"]),
        ({"h1": False, "h2": False}, ["VLAN 7 of ext passes no frames between h1, h2"]),
    ],
)
def test_a_silent_host_is_named_only_if_another_sends(heard, messages):
    reports = {
        host: Report(facts=HostFacts(vlans={} if is_heard is None else {"ext:7": is_heard}), host_now_s=0)
        for host, is_heard in heard.items()
    }
    assert [each.message for each in vlan_rules(SimpleNamespace(reports=reports))] == messages
