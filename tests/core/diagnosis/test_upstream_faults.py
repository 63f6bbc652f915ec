"""`check` names a fault of OVN or Open vSwitch only if both the version and the configuration can meet it."""

import asyncio
import time

import pytest

from ovenbird.host.switch import daemons
from ovenbird.install.programs import output_of, version_in
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.diagnosis.upstream_faults import upstream_findings
from ovenbird.plan.northbound.view import ActualRow


class Rows:
    def __init__(self, **tables):
        self._tables = tables

    def rows(self, table):
        return {str(at): ActualRow(table, str(at), row) for at, row in enumerate(self._tables.get(table, ()))}


LIMIT, MARK = {"bandwidth": {"rate": 1}}, {"bandwidth": {}}
ALL = Rows(DHCP_Options=[{"cidr": "fd00::/64"}], QoS=[LIMIT], Logical_Router=[{"name": "r", "options": {}}] * 1000)


@pytest.mark.parametrize(
    ("rows", "ovn", "kernel_switches", "rules"),
    [
        (ALL, "25.03.0", ["3.5.0"], ["release.dhcpv6", "release.rate_limits", "release.meters"]),
        (ALL, "23.03.1", [], ["release.dhcpv6"]),
        (ALL, "25.03.3", ["3.5.2", "4.0.0"], ["release.meters"]),
        (ALL, "26.03.1", ["4.0.0", ""], []),
        (Rows(DHCP_Options=[{"cidr": "10.0.0.0/24"}], QoS=[MARK]), "25.03.0", ["3.5.0"], []),
    ],
)
def test_findings_follow_the_versions_and_the_rows(rows, ovn, kernel_switches, rules):
    assert [finding.rule for finding in upstream_findings(rows, [ovn], kernel_switches)] == rules


def test_small_host_starts_an_affected_switch_only_once_it_counts_the_cpus(monkeypatch):
    counted_s = time.monotonic() + 2
    monkeypatch.setattr(daemons, "CPUS_COUNTED_AFTER_S", counted_s)
    monkeypatch.setattr("os.cpu_count", lambda: 2)
    asyncio.run(daemons.wait_until_cpus_are_counted(Datapath.SYSTEM))
    assert (time.monotonic() >= counted_s) == (version_in(output_of("ovs-vswitchd", "--version")) == "3.1.0")
