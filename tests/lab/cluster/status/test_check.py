"""`ovenbird check` on a full cluster: no findings by default, and unsafe foreign NB rows are found and explained."""

import json
import time

import pytest
from tests.lab.cluster.site import FULL, SPACING_MS, VLAN, RunningCluster, ping
from tests.lab.cluster.status.check_support import nbctl
from tests.lab.guest_events import shell
from tests.waiting import eventually_sync

from ovenbird.plan.objects.names import external_switch
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.record.outage import largest

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

OUTAGE_LIMIT_MS = 1000
"""Well above a busy machine's noise, and above the cost of a gateway list change that causes no move."""
FOREIGN = """
ls-add foreign-wire -- lsp-add foreign-wire foreign-ext -- lsp-set-type foreign-ext localnet
-- lsp-set-options foreign-ext network_name=ext
-- lsp-add foreign-wire foreign-dmz -- lsp-set-type foreign-dmz localnet -- lsp-set-options foreign-dmz network_name=dmz
-- lr-add foreign -- lrp-add foreign foreign-old 0a:00:00:00:77:01 10.77.1.1/24
-- set Logical_Router_Port foreign-old options:redirect-chassis=g1
-- lrp-add foreign foreign-wrong 0a:00:00:00:77:02 10.77.2.1/24 -- lrp-set-gateway-chassis foreign-wrong nobody 10
-- lrp-add foreign foreign-bare 0a:00:00:00:77:03 10.77.3.1/24 -- lrp-set-gateway-chassis foreign-bare g3 10
-- lsp-add foreign-wire foreign-peer -- lsp-set-type foreign-peer router
-- lsp-set-options foreign-peer router-port=foreign-bare
-- lrp-add foreign foreign-mixed 0a:00:00:00:77:04 10.77.4.1/24
-- lrp-set-gateway-chassis foreign-mixed g1 20 -- lrp-set-gateway-chassis foreign-mixed far 10
-- ls-add foreign-rack -- lsp-add foreign-rack foreign-rack-ext -- lsp-set-type foreign-rack-ext localnet
-- lsp-set-options foreign-rack-ext network_name=ext
-- lsp-add foreign-rack foreign-rack-l2 -- lsp-set-type foreign-rack-l2 l2gateway
-- lsp-set-options foreign-rack-l2 network_name=ext l2gateway-chassis=g2
"""
OLD = ("obsolete.redirect_chassis", "foreign (foreign-old)")
ELDER, ELDER_ADDRESS = "elder", "172.16.0.160"
TWO_FORMS = f"""
lr-add {ELDER} -- lrp-add {ELDER} {ELDER}-out 0a:00:00:00:77:09 {ELDER_ADDRESS}/24
-- lrp-set-gateway-chassis {ELDER}-out {{first}} 20 -- lrp-set-gateway-chassis {ELDER}-out {{second}} 10
-- lsp-add {external_switch("public")} {ELDER}-peer -- lsp-set-type {ELDER}-peer router
-- lsp-set-addresses {ELDER}-peer router -- lsp-set-options {ELDER}-peer router-port={ELDER}-out
"""
AS_GROUP = f"""
--id=@first create HA_Chassis chassis_name={{first}} priority=20
-- --id=@second create HA_Chassis chassis_name={{second}} priority=10
-- --id=@group create HA_Chassis_Group name={ELDER} ha_chassis=@first,@second
-- set Logical_Router_Port {ELDER}-out ha_chassis_group=@group
-- clear Logical_Router_Port {ELDER}-out gateway_chassis
"""
"""The command from docs/how-to/gateway-maintenance.md."""


@pytest.mark.ci
def test_intact_cluster_has_no_findings(site: RunningCluster) -> None:
    done = site.cli("check", "-o", "json")
    assert (done.status, done.json["findings"], done.json["unknown"]) == (0, [], [])
    assert "no problems found" in site.cli("check").out


def test_gateways_report_the_mac_address_of_the_upstream_router(site: RunningCluster) -> None:
    """The check uses it to decide whether the gateways share a layer 2 network."""
    networks = {"public": "br-trunk", "tenant-uplink": f"vlan{VLAN}"}
    addresses = {
        name: site.outside.run(["cat", f"/sys/class/net/{interface}/address"]).stdout.strip()
        for name, interface in networks.items()
    }

    def are_reported() -> bool:
        seen = {name: site.facts(name)["fitness"].get("next_hops", {}) for name in ("g1", "g2")}
        assert seen == dict.fromkeys(("g1", "g2"), addresses)
        return True

    eventually_sync(are_reported, within_s=15)


def sbctl(site: RunningCluster, *words: str) -> None:
    argv = ["ovenbird", "db", "exec", "ovn-sbctl", "--timeout=10", *words]
    site.central().run(argv, timeout_s=15).checked(subject="ovn-sbctl")


def found(site: RunningCluster) -> dict[tuple[str, str], dict[str, str]]:
    return {(one["rule"], one["subject"]): one for one in site.cli("check", "-o", "json").json["findings"]}


def test_unsafe_foreign_rows_are_reported_with_the_reason(site: RunningCluster) -> None:
    sbctl(site, "chassis-add", "far", "vxlan", "192.0.2.77")
    try:
        nbctl(site, FOREIGN)
        seen = found(site)
        assert {each for each in seen if not each[0].startswith("foreign_router.")} == {
            ("gateway.cannot_yield", "g2"),
            OLD,
            ("gateway.unknown_chassis", "foreign (foreign-wrong)"),
            ("gateway.unmapped", "foreign (foreign-bare)"),
            ("gateway.encapsulation", "foreign (foreign-mixed)"),
            ("loop.two_localnets", "foreign-rack"),
            ("loop.two_localnets", "foreign-wire"),
        }
        done = site.cli("check")
        assert done.status == 4
        wrong = "UNSAFE  foreign (foreign-wrong): its gateway list includes nobody, which is not a chassis in SB"
        assert wrong in done.out
        # The suggested command repairs it: the port gets a gateway list that OVN follows, and the obsolete key is gone.
        shell(site.central(), seen[OLD]["repair"]["command"])
        eventually_sync(lambda: site.bound_to("cr-foreign-old") == "g1", within_s=20)
        assert OLD not in found(site)
        assert [row["options"] for row in site.nb("Logical_Router_Port", "options", where=["name=foreign-old"])] == [{}]
    finally:
        nbctl(site, "--if-exists lr-del foreign -- --if-exists ls-del foreign-wire -- --if-exists ls-del foreign-rack")
        sbctl(site, "--if-exists", "chassis-del", "far")
    eventually_sync(lambda: site.cli("check").status == 0, within_s=10)


def test_gateway_chassis_converts_to_an_ha_chassis_group_without_an_outage(site: RunningCluster) -> None:
    first, second = site.active("r1"), site.standby("r1")
    nbctl(site, TWO_FORMS.format(first=first, second=second))
    try:
        eventually_sync(lambda: ping(site.outside, ELDER_ADDRESS), within_s=20)
        stream = Stream(name="elder", node="outside", workload="", target=ELDER_ADDRESS)
        with Load(site.lab, [stream], interval_ms=SPACING_MS) as load:
            assert load.wait_flowing(timeout_s=60) == ()
            nbctl(site, AS_GROUP.format(first=first, second=second))
            changed_ns = time.time_ns()
            eventually_sync(lambda: in_group(site, f"cr-{ELDER}-out"), within_s=20)
            (port,) = site.nb("Logical_Router_Port", "gateway_chassis", "ha_chassis_group", where=[f"name={ELDER}-out"])
            assert port["gateway_chassis"] == [] and port["ha_chassis_group"]
            eventually_sync(
                lambda: sum(at_ns > changed_ns for _, at_ns in load.received("elder")) > 60, within_s=20, every_s=0.2
            )
            record = load.stop()[0][0]
        gap = largest(record, record.sent[0][1], record.received[-1][1])
        print("gap_ms", gap.ms, "lost", record.lost())  # noqa: T201 - `pytest -rP` shows it
        assert gap.ms < OUTAGE_LIMIT_MS
        assert site.bound_to(f"cr-{ELDER}-out") == first
    finally:
        # A group that a port references cannot be deleted, not even together with that port.
        nbctl(site, f"clear Logical_Router_Port {ELDER}-out ha_chassis_group -- lr-del {ELDER} -- lsp-del {ELDER}-peer")
        nbctl(site, f"--if-exists destroy HA_Chassis_Group {ELDER}")


def in_group(site: RunningCluster, port: str) -> bool:
    """Return whether the port uses the HA chassis group in SB."""
    groups = {row["_uuid"]: row["name"] for row in site.sb("HA_Chassis_Group", "_uuid", "name")}
    ports = site.sb("Port_Binding", "ha_chassis_group", where=[f"logical_port={port}"])
    return [groups.get(row["ha_chassis_group"]) for row in ports] == [ELDER]


def test_gateway_chassis_added_to_our_router_port_is_removed(site: RunningCluster) -> None:
    active, standby = site.active("r1"), site.standby("r1")
    nbctl(site, f"lrp-set-gateway-chassis r1_public {standby} 99")
    eventually_sync(
        lambda: (
            [row["gateway_chassis"] for row in site.nb("Logical_Router_Port", "gateway_chassis", where=OURS)] == [[]]
        ),
        within_s=20,
    )
    # The standby may have claimed the port in the meantime.
    eventually_sync(lambda: site.bound_to("cr-r1_public") == active, within_s=20)


OURS = ["name=r1_public"]


def test_our_router_ports_use_only_ha_chassis_groups(site: RunningCluster) -> None:
    ports = site.nb("Logical_Router_Port", "name", "gateway_chassis", "ha_chassis_group", "options")
    with_group = [row for row in ports if row["ha_chassis_group"]]
    assert len(with_group) >= 4
    assert all(row["gateway_chassis"] == [] and "redirect-chassis" not in row["options"] for row in with_group)


@pytest.mark.parametrize(
    ("to", "code", "why"),
    [
        ("g9", 2, "g9 is not a gateway"),
        ("n1", 2, "n1 is not a gateway"),
        ("g3", 3, "g3 has no uplink to the external network"),
    ],
)
def test_move_to_an_invalid_gateway_is_refused_with_the_reason(
    site: RunningCluster, to: str, code: int, why: str
) -> None:
    eventually_sync(site.is_on_preferred, within_s=60)  # moves from an earlier test may still be in progress
    before = site.nb("HA_Chassis", "_uuid", "chassis_name", "priority")
    done = site.cli("gateway", "move", "r1", "--to", to, "-o", "json")
    assert done.status == code
    assert why in json.loads(done.out)["error"]["message"]
    assert site.nb("HA_Chassis", "_uuid", "chassis_name", "priority") == before
