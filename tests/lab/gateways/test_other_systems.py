"""Rows that were imported, and settings that other systems write on a chassis."""

import re
import shlex

import pytest
from tests.lab.cluster.site import RunningCluster, ping
from tests.lab.guest_events import shell
from tests.lab.labs import Topology
from tests.lab.site.layout import host_with
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.sized(central=1, gateways=2, computes=0))]

ROUTER = """
-- ls-add {name}-out -- lsp-add {name}-out {name}-wire -- lsp-set-type {name}-wire localnet
-- lsp-set-addresses {name}-wire unknown -- lsp-set-options {name}-wire network_name={physnet}
-- lr-add {name} -- lrp-add {name} {name}-gw 0a:00:00:00:00:{byte} {subnet}.{byte}/24
-- lsp-add {name}-out {name}-peer -- lsp-set-type {name}-peer router -- lsp-set-addresses {name}-peer router
-- lsp-set-options {name}-peer router-port={name}-gw
"""
OLD_ROWS = f"""
{ROUTER.format(name="edge", physnet="ext", subnet="172.16.0", byte=30)}
{ROUTER.format(name="grouped", physnet="ext", subnet="172.16.0", byte=31)}
-- lrp-set-gateway-chassis edge-gw old-a 2 -- lrp-set-gateway-chassis edge-gw old-b 1
-- --id=@old create HA_Chassis chassis_name=old-a priority=1
-- --id=@group create HA_Chassis_Group name=net1 ha_chassis=@old
-- set Logical_Router_Port grouped-gw ha_chassis_group=@group
-- ls-add inner -- lsp-add inner pinned -- lsp-set-options pinned requested-chassis=g1.example.org
"""
IMPORT = f"""
cd /run
ovsdb-tool create old.db /usr/share/ovn/ovn-nb.ovsschema
ovsdb-server old.db -voff --remote=punix:/run/old.sock --unixctl=/run/old.ctl \\
  --run='ovn-nbctl --db=unix:/run/old.sock {" ".join(OLD_ROWS.split())}'
ovenbird db import old.db 2>&1
"""
BOTH_FORMS = """
ovn-nbctl lr-add both -- lrp-add both both-out 0a:00:00:00:78:01 10.78.1.1/24 -- lrp-set-gateway-chassis both-out g1
ovn-nbctl --id=@member create HA_Chassis chassis_name=g1 \\
    -- --id=@group create HA_Chassis_Group name=both ha_chassis=@member \\
    -- set Logical_Router_Port both-out ha_chassis_group=@group
"""
REDIRECT_CHASSIS = """
ovn-nbctl lr-add elder -- lrp-add elder elder-out 0a:00:00:00:78:02 10.78.2.1/24 options:redirect-chassis=g1
"""
NEW_GATEWAYS = """
ovn-nbctl lrp-set-gateway-chassis edge-gw g1 20 -- lrp-set-gateway-chassis edge-gw g2 10
ovn-nbctl ha-chassis-group-add-chassis net1 g1 20 -- ha-chassis-group-add-chassis net1 g2 10
ovenbird get cluster -o yaml | sed 's/^spec:/&\\n  manage_foreign_routers: true/' | ovenbird apply -f -
"""
OWN_BRIDGE = """
mappings=$(ovs-vsctl get Open . external_ids:ovn-bridge-mappings | tr -d '"')
ovs-vsctl add-br br-own -- set Bridge br-own datapath_type=$(ovs-vsctl get Bridge br-int datapath_type) \\
  -- set Open . external_ids:ovn-bridge-mappings=\\"$mappings,ownbr0:br-own\\"
ip address add 10.10.10.1/24 dev br-own
ip link set br-own up
"""
"""What Incus does for an uplink that is one of its own bridges."""


@pytest.fixture(scope="module")
def site(shared_lab: Lab) -> RunningCluster:
    return RunningCluster(shared_lab)


def findings(site: RunningCluster, rule: str) -> list[dict]:
    return [finding for finding in site.cli("check", "-o", "json").json["findings"] if finding["rule"] == rule]


def run_repair(site: RunningCluster, finding: dict) -> None:
    repair = finding["repair"]
    assert repair["command"] in finding["hint"]
    shell(site.lab.node(repair["host"] or "c1"), repair["command"])


def await_healthy(site: RunningCluster) -> None:
    def is_healthy() -> bool:
        status = site.status()
        assert status["verdict"] == "healthy", status["reasons"]
        return True

    eventually_sync(is_healthy, within_s=90, every_s=1)


def test_imported_rows_work_after_the_printed_advice(site: RunningCluster) -> None:
    warnings = shell(site.central(), IMPORT)
    assert "old-a, old-b" in warnings
    shell(site.central(), NEW_GATEWAYS)
    eventually_sync(lambda: '"foreign"' in site.cli("gateway", "list", "-o", "json").out, within_s=60, every_s=1)
    await_healthy(site)
    removals = findings(site, "gateway.unknown_chassis")
    assert len(removals) == 3
    for finding in removals:
        run_repair(site, finding)
    assert findings(site, "gateway.unknown_chassis") == []
    for address in ("172.16.0.30", "172.16.0.31"):
        eventually_sync(lambda address=address: ping(site.outside, address), within_s=30)

    (hostname,) = re.findall(r"`hostname: (\S+)` in Host/g1", warnings)
    plug = "ovs-vsctl add-port br-int pinned -- set Interface pinned type=internal external_ids:iface-id=pinned"
    shell(site.lab.node("g1"), plug)
    site.apply(host_with(site, "g1", hostname=hostname))
    eventually_sync(lambda: site.bound_to("pinned") == "g1", within_s=60, every_s=1)
    await_healthy(site)


def test_router_on_another_systems_bridge_answers_after_a_repair_of_the_mappings(site: RunningCluster) -> None:
    g2, rows = site.lab.node("g2"), ROUTER.format(name="theirs", physnet="ownbr0", subnet="10.10.10", byte=40)
    shell(site.central(), shlex.join(["ovn-nbctl", *rows.split(), "--", "lrp-set-gateway-chassis", "theirs-gw", "g2"]))
    shell(g2, OWN_BRIDGE)
    eventually_sync(lambda: ping(g2, "10.10.10.40"), within_s=30)
    shell(g2, "ovs-vsctl set Open . external_ids:ovn-bridge-mappings=ownbr0:br-own")
    eventually_sync(lambda: "ext:br-ext" in shell(g2, "ovs-vsctl get Open . external_ids"), within_s=30)
    assert ping(g2, "10.10.10.40")
    assert findings(site, "gateway.unmapped") == []
    shell(site.central(), "ovn-nbctl lr-del theirs -- ls-del theirs-out")


@pytest.mark.parametrize(
    ("host", "command", "rule"),
    [
        ("g1", "ovs-vsctl set Open . external_ids:ovn-enable-flow-based-tunnels=true", "tunnels.flow_based"),
        ("c1", "ovn-nbctl set NB_Global . options:enable_chassis_nb_cfg_update=false", "chassis.no_confirmations"),
        ("c1", BOTH_FORMS, "obsolete.both_forms"),
        ("c1", REDIRECT_CHASSIS, "obsolete.redirect_chassis"),
    ],
)
def test_check_reports_a_harmful_setting_with_the_command_that_removes_it(site, host, command, rule) -> None:
    shell(site.lab.node(host), command)
    (finding,) = eventually_sync(lambda: findings(site, rule), within_s=30, every_s=1)
    run_repair(site, finding)
    eventually_sync(lambda: not findings(site, rule), within_s=30, every_s=1)
