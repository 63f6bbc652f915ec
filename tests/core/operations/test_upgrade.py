"""Rolling upgrade: the order of the hosts, the preflight checks, and the stages of one host."""

from dataclasses import replace

import pytest

from ovenbird.model.cluster import Host, Role
from ovenbird.model.records.marks import UPGRADE_MARK
from ovenbird.model.records.upgrade import Upgrading, read_upgrading
from ovenbird.model.reports.facts import MEMBER, DaemonReport, HostFacts, MemberReport, PackagesReport
from ovenbird.plan.operations.upgrade import (
    HostUpgradeState,
    Stage,
    is_behind,
    is_operational,
    newest_versions,
    order_reason,
    ovn_path,
    stage_of,
    unsupported_upgrade,
    upgrade_blockers,
    upgrade_impact,
    upgrade_order,
)

OLD = {"ovenbird": "0.1.0", "ovn": "23.03.1", "ovs": "3.1.0"}
NEW = {"ovenbird": "0.1.0", "ovn": "25.03.0", "ovs": "3.5.0"}
LEADS = {"nb": MemberReport(status=MEMBER, role="leader")}
ALL = frozenset(Role)


def host(name: str, roles: frozenset[Role] = ALL, **now: object) -> HostUpgradeState:
    facts = {"versions": OLD} | {key: now.pop(key) for key in ("versions", "databases") if key in now}
    return HostUpgradeState(host=Host(name=name, address="192.0.2.1", roles=roles), facts=HostFacts(**facts), **now)


COMPUTE = frozenset({Role.COMPUTE})


def test_non_central_hosts_come_first_and_leaders_and_active_gateways_late() -> None:
    hosts = [
        host("h1", databases=LEADS),
        host("h2", is_active_controller=True),
        host("h3", active_routers=("r1",)),
        host("h4"),
        host("n1", COMPUTE, workloads=("vm1",)),
    ]
    ordered = upgrade_order(hosts)
    assert [one.host.name for one in ordered] == ["n1", "h4", "h3", "h1", "h2"]
    assert [order_reason(one) for one in ordered] == [
        "it has no databases",
        "it has databases, and is neither a leader nor an active gateway",
        "it has databases, and is the active gateway for r1",
        "it has databases, and is the leader of nb",
        "it has databases, and has the active controller",
    ]
    assert [len(list(upgrade_impact(one))) for one in ordered] == [1, 0, 1, 1, 1]


def test_only_one_host_may_be_down_at_a_time() -> None:
    hosts = [host("h1"), host("h2", is_reporting=False), host("h3")]
    assert list(upgrade_blockers(hosts[0], hosts)) == ["the agent on h2 is not reporting"]


def test_central_host_waits_for_the_other_hosts() -> None:
    hosts = [host("h1"), host("n1", COMPUTE), host("n2", COMPUTE, versions=NEW)]
    assert [is_behind(one, newest_versions(hosts)) for one in hosts] == [True, True, False]
    (why,) = upgrade_blockers(hosts[0], hosts)
    assert why.startswith("n1 must be upgraded first")
    assert not list(upgrade_blockers(hosts[1], hosts))


@pytest.mark.parametrize(
    ("now", "stage"),
    [
        ({}, Stage.READY),
        ({"facts": HostFacts(packages=PackagesReport(outdated=True))}, Stage.REBOOT),
        ({"facts": HostFacts(packages=PackagesReport(outdated=True, half_upgraded=True))}, Stage.HALF),
        ({"facts": HostFacts(packages=PackagesReport(half_upgraded=True)), "boot_id": "b"}, Stage.HALF),
        ({"facts": HostFacts(packages=PackagesReport(outdated=True)), "boot_id": "b"}, Stage.REBOOT),
        ({"is_reporting": False}, Stage.AWAY),
        ({"facts": HostFacts(leaving=True)}, Stage.AWAY),
        ({"boot_id": "b"}, Stage.RETURNING),
    ],
)
def test_stage_follows_from_the_host_report(now: dict[str, object], stage: Stage) -> None:
    upgrading = Upgrading(host="h1", boot_id="a", since_s=1)
    one = replace(host("h1"), **{"boot_id": "a", **now})
    assert stage_of(upgrading, one) is stage
    assert stage_of(replace(upgrading, ended_s=2), one) is Stage.DONE


def test_host_is_operational_when_all_its_daemons_work() -> None:
    works = HostFacts(
        daemons={"ovs-vswitchd": DaemonReport(pid=1, alive=True)}, databases=LEADS, controller="connected"
    )
    assert is_operational(works)
    assert not is_operational(HostFacts())
    for change in (
        {"daemons": {"ovs-vswitchd": DaemonReport(pid=0, alive=False)}},
        {"databases": {"nb": MemberReport(status="joining cluster")}},
        {"controller": "not connected"},
        {"held": True},
        {"leaving": True},
        {"packages": PackagesReport(outdated=True)},
        {"packages": PackagesReport(half_upgraded=True)},
    ):
        assert not is_operational(replace(works, **change)), change


def test_upgrade_record_round_trips() -> None:
    there = Upgrading(host="h1", boot_id="a", since_s=1, was_drained=True)
    assert read_upgrading({UPGRADE_MARK: there.to_text()}) == there
    assert read_upgrading({UPGRADE_MARK: "odd"}) is None
    assert read_upgrading(None) is None


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        ("23.03.1", "23.03.3", False),
        ("23.03.1", "24.03.2", False),
        ("23.03.1", "25.03.0", False),
        ("24.03.2", "24.09.0", False),
        ("24.03.2", "26.03.2", False),
        ("25.03.0", "26.03.2", False),
        ("", "26.03.2", False),
        ("23.03.1", "", False),
        ("23.03.1", "23.09.0", True),
        ("23.03.1", "26.03.2", True),
        ("24.03.2", "26.09.0", True),
        ("24.09.0", "25.03.0", True),
        ("25.03.0", "27.03.0", True),
    ],
)
def test_only_supported_or_tested_ovn_upgrades_are_allowed(old: str, new: str, is_refused: bool) -> None:
    hosts = [host("h1", versions={"ovn": old}), host("n1", COMPUTE, versions={"ovn": new})]
    assert [bool(list(unsupported_upgrade(one, hosts))) for one in hosts] == [is_refused, False]


def test_host_that_missed_upgrades_may_catch_up() -> None:
    hosts = [host("h1", versions={"ovn": "26.03.2"}), host("n1", COMPUTE)]
    assert not list(unsupported_upgrade(hosts[1], hosts))
    assert ovn_path(hosts) == "from 26.03 to any release up to 28.03 (supported by OVN)"
