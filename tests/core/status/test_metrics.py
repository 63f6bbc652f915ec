"""The metrics of a snapshot: their values, and the omission of unknown ones."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from prometheus_client.metrics_core import Metric
from prometheus_client.parser import text_string_to_metric_families
from tests.core.status.conditions_support import REPORTS, balanced, measured, n1_down
from tests.core.status.health_support import (
    ACTIVE,
    DEAD_G1,
    STANDBY,
    STOPPED,
    A,
    F,
    L,
    U,
    chassis,
    controller,
    healthy,
    nb,
    northds,
    router,
    with_bfd,
)
from tests.core.status.metrics_support import read, seen_of

from ovenbird.api.monitoring.metrics import render_metrics
from ovenbird.api.monitoring.monitors import Failovers
from ovenbird.controller.store.records import GatewayChangeRecord
from ovenbird.plan.status.impact.outage_estimate import Estimate
from ovenbird.plan.status.observation import Autonomy, Controller, GatewayHealthView, Problem
from ovenbird.plan.workloads.inventory import GatewayPort, WorkloadInventory

ROOT = Path(__file__).parents[3]
GATEWAYS = (Autonomy(name="g1", works_alone=True), Autonomy(name="g2", works_alone=True))


HEALTHY_SAMPLES = {
    "verdict{}": 0,
    "paused{}": 0,
    "database_member_up{nb,c3}": 1,
    "database_member_leader{nb,c1}": 1,
    "database_member_leader{nb,c2}": 0,
    "database_members{sb}": 3,
    "database_term{nb}": 3,
    "northd_active{c1}": 1,
    "controller_active{c1}": 0,
    "controller_active{c2}": 1,
    "nb_behind_revisions{}": 0,
    "host_behind_requests{n1}": 0,
    "host_silent_seconds{n1}": 2,
    "bfd_up{g1,n1}": 1,
    "gateway_drained{g1}": 0,
    "gateway_unfit{g1}": 0,
    "router_gateway_active{g1,r1}": 1,
    "router_gateway_active{g2,r1}": 0,
    "router_standbys{r1}": 1,
    "router_failovers_total{r1}": 0,
    "outage_seconds_total{failover}": 1.5,
    "installed{n1,ovenbird,0.1.0}": 1,
    "workloads{attached}": 2,
    "workloads{unknown}": 0,
    "database_file_bytes{nb,c1}": 1000,
    "database_disk_free_bytes{nb,c1}": 5_000_000,
    "backup_newest_timestamp_seconds{c1}": 999_000,
    "certificate_expiry_timestamp_seconds{host,c1}": 1.9e9,
}


def test_metrics_of_a_healthy_cluster():
    found = read(measured(autonomy=GATEWAYS))
    assert {name: found.get(f"ovenbird_{name}") for name in HEALTHY_SAMPLES} == HEALTHY_SAMPLES
    assert not [name for name in found if name.startswith("ovenbird_reasons")]
    assert found["ovenbird_process_resident_memory_bytes{}"] > 1_000_000


@pytest.mark.parametrize(
    ("snapshot", "expected"),
    [
        (nb(L, F, U), {"verdict{}": 1, "database_member_up{nb,c3}": 0, "reasons{database.member_unknown}": 1}),
        (nb(A, A, F), {"database_member_leader{nb,c1}": 0, "database_member_leader{nb,c3}": 0}),
        (northds(STOPPED, ACTIVE, STANDBY), {"northd_active{c1}": 0, "northd_active{c2}": 1}),
        (controller(holder=""), {"controller_active{c1}": 0, "controller_active{c2}": 0}),
        (controller(confirmed_age_s=11.0), {"controller_active{c1}": 0, "controller_active{c2}": 0}),
        (controller(confirmed_age_s=11.0, nb_epoch=None), {"controller_active{c2}": None}),
        (controller(nb_revision=1), {"nb_behind_revisions{}": 3}),
        (healthy(nb_cfg=9, sb_has=9), {"sb_behind_seconds{}": 0}),
        (healthy(nb_cfg=9, sb_has=8, northd_silent_s=40.0), {"sb_behind_seconds{}": 40}),
        (chassis("n1", nb_cfg=10), {"host_behind_requests{n1}": 2, "host_behind_requests{n2}": 0}),
        (with_bfd(g1_n1=None), {"bfd_up{g1,n1}": None, "bfd_up{n1,g1}": 1}),
        (
            replace(with_bfd(**DEAD_G1), reports=REPORTS),
            {"bfd_up{n1,g1}": 0, "router_standbys{r1}": 1, "router_gateway_active{g1,r1}": 0},
        ),
        (healthy(autonomy=GATEWAYS), {"gateway_unfit{g2}": None, "router_standbys{r1}": 0}),  # nothing is measured
        (
            measured(running=WorkloadInventory(gateway_ports=(GatewayPort(port="p", router="r", host="g1"),))),
            {"foreign_gateway_ports{g1}": 1},
        ),
        (measured(running=WorkloadInventory(unreadable="no quorum")), {"workloads{attached}": None}),
        (
            replace(with_bfd(g2_g1=False, g2_n1=False, g1_g2=False, n1_g2=False), reports=REPORTS),
            {"router_standbys{r1}": 0},
        ),
        (measured(drained=frozenset({"g2"}), autonomy=GATEWAYS), {"gateway_drained{g2}": 1, "router_standbys{r1}": 0}),
        (
            measured(fitness=(GatewayHealthView(name="g1", physnet="ext", bad=("uplink",)),), autonomy=GATEWAYS),
            {"gateway_unfit{g1}": 1, "gateway_unfit{g2}": 0},
        ),
        (healthy(problems=(Problem("Router/r1", "no room"),)), {"problems{}": 1}),
        (healthy(log_entries={"sb": 70}), {"database_log_entries{sb,c1}": 70}),
    ],
)
def test_metrics_of_each_fault(snapshot, expected):
    found = read(snapshot)
    assert {name: found.get(f"ovenbird_{name}") for name in expected} == expected


@pytest.mark.parametrize(
    ("snapshot", "cluster", "guests"),
    [
        (balanced(vm1=True, vm2=False), 0, 0),
        (balanced(vm1=False, idle=False), None, 1),
        (n1_down(balanced(vm1=False, idle=False)), 1, None),
        (balanced(vm1=None), None, None),
        (balanced(checked=False, vm1=None), None, None),
    ],
)
def test_load_balancer_down_metric_needs_evidence(snapshot, cluster, guests):
    found = read(snapshot)
    assert found.get("ovenbird_load_balancer_down{cluster,web}") == cluster
    assert found.get("ovenbird_load_balancer_down{guests,web}") == guests


def test_unknown_values_are_omitted():
    blind = healthy(
        controller=Controller(why="the Ovenbird database cannot be reached"),
        sb_cfg=None,
        routers=(router(active=None),),
        problems=None,
        autonomy=GATEWAYS,
    )
    found = read(blind)
    unknown = (
        "controller_active",
        "nb_behind",
        "sb_behind",
        "host_",
        "gateway_",
        "router_gateway",
        "router_standbys",
        "problems",
        "workloads",
    )
    assert not [name for name in found if name.removeprefix("ovenbird_").startswith(unknown)]
    assert found["ovenbird_database_member_up{nb,c1}"] == 1


def test_failovers_are_counted_once_even_after_their_records_expire():
    def changes(*moves: tuple[int, str]) -> dict[tuple[int, str], GatewayChangeRecord]:
        records = [GatewayChangeRecord(at_ms=at, router="r1", before="g1", after="g2", cause=why) for at, why in moves]
        return {(one.at_ms, one.router): one for one in records}

    failovers = Failovers(began_ms=100)
    failovers.update(changes((50, "failover"), (150, "failover")))
    assert failovers.counts == {"r1": 1}
    failovers.update(changes((150, "failover"), (160, "failback"), (170, "drain"), (180, "unfit")))
    assert failovers.counts == {"r1": 2}
    failovers.update(changes((180, "unfit")))
    failovers.update({})
    assert failovers.counts == {"r1": 2}


def test_outage_is_counted_once_its_length_is_known():
    def changes(outage_ms: int | None) -> dict[tuple[int, str], GatewayChangeRecord]:
        fields = {"at_ms": 150, "router": "r1", "before": "g1", "after": "g2", "cause": "failover"}
        return {(150, "r1"): GatewayChangeRecord(**fields, estimate=Estimate(outage_ms=outage_ms))}

    failovers = Failovers(began_ms=100)
    for outage_ms, total_ms in ((None, 0), (700, 700), (700, 700)):
        failovers.update(changes(outage_ms))
        assert failovers.outage_ms["failover"] == total_ms


def families() -> list[Metric]:
    return list(text_string_to_metric_families(render_metrics(seen_of(balanced(vm1=True))).decode()))


def name_of(family: Metric) -> str:
    return family.name + "_total" * (family.type == "counter")


@pytest.mark.parametrize("file", ["alerts.yaml", "grafana.json"])
def test_alerts_and_dashboard_use_only_existing_metrics(file):
    text = (ROOT / "examples" / file).read_text()
    asked = set(re.findall(r"\bovenbird_\w+", text))
    assert len(asked) > 10
    assert asked <= {name_of(family) for family in families()}


def test_manual_lists_every_metric():
    page = (ROOT / "docs/reference/metrics.md").read_text()
    section = page.partition("\n## Central hosts\n")[2].partition("\n## ")[0]
    rows = [line.split(" | ") for line in section.splitlines() if line.startswith("| `")]
    written = {name: set(re.findall(r"`(\w+)`", row[1])) for row in rows for name in re.findall(r"`(\w+)`", row[0])}
    labels = {name_of(family): {label for sample in family.samples for label in sample.labels} for family in families()}
    assert {f"ovenbird_{name}" for name in written} == labels.keys()
    assert not [name for name, found in labels.items() if not found <= written[name.removeprefix("ovenbird_")]]
