"""Tests examples/alerts.yaml with Debian's promtool: each alert fires for its fault and not for a near miss."""

import json
import re
import subprocess
import textwrap
from pathlib import Path
from typing import Any

import pytest
import yaml

from ovenbird.cli.main import LazyGroup
from ovenbird.cli.manual import examples
from ovenbird.plan.status.rule import Rule

RULES = examples()["alerts"]
DOCS = RULES.parents[1] / "docs"
ALERTS: dict[str, dict[str, Any]] = {
    rule["alert"]: rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]
}
VERDICT = {'verdict{instance="a"}': "0x2000"}
"""In every case but one, some central host is being scraped."""
TERM = 'database_term{instance="a",database="nb"}'
LATELY = "0x2 1x2000"
"""A condition that has not lasted long enough at evaluation time."""
NO_NORTHD = {'northd_active{instance="a",host="c1"}': "0x2000", 'northd_active{instance="a",host="c2"}': "0x2000"}
MEMBER = 'database_member_{}{{instance="{}",database="nb",host="{}"}}'
FAILOVERS = 'router_failovers_total{instance="a",router="r1"}'
POOL, USED = {'addresses{instance="a",network="blue"}': "100x2000"}, 'addresses_used{instance="a",network="blue"}'
REASON = 'reasons{{instance="a",rule="{}"}}'
NO_TARGET = 'load_balancer_down{{instance="a",load_balancer="web",cause="{}"}}'


def reasons(*rules: str) -> dict[str, str]:
    """A lasting DEGRADED with these rules."""
    return {'verdict{instance="a"}': "1x2000"} | {REASON.format(rule): "1x2000" for rule in rules}


def leaders(*seen: str) -> dict[str, str]:
    """Return leadership claims for NB: `a:c1` means that instance a sees c1 as the leader."""
    claims = [one.split(":") for one in seen]
    return {
        MEMBER.format("leader", instance, host): f"{int([instance, host] in claims)}x2000"
        for instance in ("a", "b")
        for host in ("c1", "c2")
    }


CASES: dict[str, tuple[int, dict[str, str], dict[str, str]]] = {
    # The minute of evaluation, the fault, and a near miss.
    "StatusUnknown": (3, {}, {'verdict{instance="b"}': "2x2000"}),
    "NoLeader": (6, leaders() | {MEMBER.format("up", "a", "c1"): "0x2000"}, leaders("b:c2")),
    "SeveralLeaders": (3, leaders("a:c1", "a:c2"), leaders("a:c1", "b:c2")),
    "MemberDown": (
        6,
        {MEMBER.format("up", "a", "c1"): "0x2000", MEMBER.format("up", "b", "c1"): "0x2000"},
        {MEMBER.format("up", "a", "c1"): "0x2000", MEMBER.format("up", "b", "c1"): "1x2000"},
    ),
    "Elections": (
        60,
        {TERM: "3x9 4x9 5x9 6x9 7x9 8x99", MEMBER.format("leader", "a", "c1"): "1x2000"},
        {  # the second to last term had no leader
            TERM: "3x9 4x9 5x9 6x9 7x9 8x99",
            MEMBER.format("leader", "a", "c1"): "1x39 0x9 1x99",
        },
    ),
    "NorthdNotActive": (
        3,
        NO_NORTHD | {'reasons{instance="a",rule="northd.none_active"}': "1x2000"},
        NO_NORTHD | {'reasons{instance="a",rule="northd.unknown_active"}': "1x2000"},
    ),
    "ControllerNotActive": (
        3,
        {'controller_active{instance="a",host="c1"}': "0x2000"},
        {'controller_active{instance="a",host="c1"}': "0x1 1x2000"},
    ),
    "NotRealised": (
        11,
        {
            'host_behind_requests{instance="a",host="n1"}': "2x2000",
            'host_silent_seconds{instance="a",host="n1"}': "3x2000",
        },
        {'host_behind_requests{instance="a",host="n1"}': LATELY, 'nb_behind_revisions{instance="a"}': "0x2000"},
    ),
    "HostGone": (
        5,
        {'host_silent_seconds{instance="a",host="n1"}': "31+60x2000"},
        {
            'host_silent_seconds{instance="a",host="n1"}': "31+60x2000",
            'host_silent_seconds{instance="b",host="n1"}': "4x2000",
        },
    ),
    "RouterDown": (
        2,
        {'reasons{instance="a",rule="router.no_gateway"}': "3x2000"},
        {'reasons{instance="a",rule="router.moved"}': "3x2000"},
    ),
    "DataPath": (
        3,
        reasons("tunnel.down"),
        reasons("tunnel.unknown") | {'reasons_unknown{instance="a",rule="tunnel.unknown"}': "1x2000"},
    ),
    "NoTunnelKeys": (
        2,
        {'ipsec_keys_missing{instance="a",host="g1",peer="n1",reason="IKE fails"}': "1x2000"},
        {'ipsec_keys_missing{instance="a",host="g1",peer="n1",reason="IKE fails"}': "1 stale"},
    ),
    "TunnelKeysExpire": (
        3,
        {'ipsec_keys_not_renewed{instance="a",host="g1",peer="n1",reason="IKE fails"}': "1x2000"},
        {'ipsec_keys_not_renewed{instance="a",host="g1",peer="n1",reason="IKE fails"}': "1 stale"},
    ),
    "LoadBalancerDown": (
        2,
        {NO_TARGET.format("cluster"): "1x2000", NO_TARGET.format("guests"): "0x2000"},
        {NO_TARGET.format("cluster"): "0x2000", NO_TARGET.format("guests"): "1x2000"},
    ),
    "LoadBalancerNoTarget": (
        6,
        {NO_TARGET.format("cluster"): "0x2000", NO_TARGET.format("guests"): "1x2000"},
        {NO_TARGET.format("cluster"): "0x2000", NO_TARGET.format("guests"): LATELY},
    ),
    "Failover": (5, {FAILOVERS: "0 0 1x2000"}, {FAILOVERS: "1x2000"}),
    "AddressPool": (16, POOL | {USED: "90x2000"}, POOL | {USED: "89x2000"}),
    "Exhaustion": (
        3,
        {'conntrack_usage_ratio{instance="a",host="g1"}': "0.7x2000"},
        {'conntrack_usage_ratio{instance="a",host="g1"}': "0.65x2000"},
    ),
    "Down": (
        7,
        {'verdict{instance="a"}': "2x2000", 'verdict{instance="b"}': "2x2000"},
        {'verdict{instance="a"}': "2x2000", 'verdict{instance="b"}': "1x2000"},  # a is partitioned
    ),
    "Degraded": (16, reasons("agent.task_failed"), {REASON.format("agent.task_failed"): "1x9 stale"}),
    "NoStandby": (
        11,
        {'reasons{instance="a",rule="router.last_gateway"}': "1x2000"},
        {'reasons{instance="a",rule="router.last_gateway"}': LATELY},
    ),
    "GatewayUnfit": (
        11,
        {'gateway_unfit{instance="a",host="g1"}': "1x2000"},
        {'gateway_unfit{instance="a",host="g1"}': LATELY},
    ),
    "GatewayDrained": (
        12 * 60 + 1,
        {'gateway_drained{instance="a",host="g1"}': "1x2000"},
        {'gateway_drained{instance="a",host="g1"}': LATELY},
    ),
    "Paused": (4 * 60 + 1, {'paused{instance="a"}': "1x2000"}, {'paused{instance="a"}': "1x200 0x2000"}),
    "ChangesLost": (
        1,
        {'unacknowledged_losses{instance="a"}': "2x2000"},
        {'unacknowledged_losses{instance="a"}': "0x2000"},
    ),
    "BackupOld": (
        4 * 60,
        {
            'backup_newest_timestamp_seconds{instance="a",host="c1"}': "0x2000",
            'backup_newest_timestamp_seconds{instance="b",host="c2"}': f"{100 * 86400}x2000",  # its clock is ahead
        },
        {
            'backup_newest_timestamp_seconds{instance="a",host="c1"}': "0x2000",
            'backup_newest_timestamp_seconds{instance="b",host="c2"}': f"{2 * 3600}x2000",
        },
    ),
    "BackupExport": (
        4 * 60,
        {'backup_exported_timestamp_seconds{instance="a",host="c1"}': "0x2000"},
        {
            'backup_exported_timestamp_seconds{instance="a",host="c1"}': f"{2 * 3600}x2000",
            'backup_export_failed{instance="a",host="c1"}': "0x2000",
        },
    ),
    "Disk": (
        6,
        {'reasons{instance="a",rule="database.disk"}': "1x2000"},
        {'reasons{instance="a",rule="database.member_missing"}': "1x2000"},
    ),
    "DiskFilling": (
        8 * 60,
        {'database_disk_free_bytes{instance="a",database="nb",host="c1"}': "1000000-400x2000"},
        {'database_disk_free_bytes{instance="a",database="nb",host="c1"}': "1000000-100x2000"},
    ),
    "Clock": (
        11,
        {f'clock_ahead_seconds{{instance="{one}",host="n1"}}': "-60x2000" for one in "abc"},
        {  # a's own clock is wrong
            'clock_ahead_seconds{instance="a",host="n1"}': "-60x2000",
            'clock_ahead_seconds{instance="b",host="n1"}': "-1x2000",
            'clock_ahead_seconds{instance="c",host="n1"}': "-2x2000",
        },
    ),
    "CertificateEnds": (
        1,
        {'certificate_expiry_timestamp_seconds{instance="a",host="c1",certificate="host"}': f"{29 * 86400}x2000"},
        {'certificate_expiry_timestamp_seconds{instance="a",host="c1",certificate="host"}': f"{31 * 86400}x2000"},
    ),
}


def case(minute: int, series: dict[str, str], firing: set[str]) -> dict[str, Any]:
    """Return a promtool test case in which exactly these alerts fire."""
    return {
        "interval": "1m",
        "input_series": [{"series": f"ovenbird_{name}", "values": values} for name, values in series.items()],
        "promql_expr_test": [
            {
                "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": f"{minute}m",
                "exp_samples": [{"labels": f'{{alertname="Ovenbird{name}"}}', "value": 1} for name in firing],
            }
        ],
    }


def promtool(*words: str) -> None:
    done = subprocess.run(["promtool", *words], capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def check(tests: list[dict[str, Any]], folder: Path) -> None:
    file = folder / "tests.yaml"
    file.write_text(yaml.safe_dump({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": tests}))
    promtool("test", "rules", str(file))


def test_each_alert_fires_for_its_fault_and_not_for_its_near_miss(tmp_path: Path) -> None:
    assert {f"Ovenbird{name}" for name in CASES} == ALERTS.keys()
    tests = []
    for name, (minute, fault, near_miss) in CASES.items():
        tests.append(case(minute, fault if name == "StatusUnknown" else VERDICT | fault, {name}))
        tests.append(case(minute, VERDICT | near_miss, set()))
    promtool("check", "rules", str(RULES))
    check(tests, tmp_path)


def test_every_health_rule_leads_to_exactly_one_alert(tmp_path: Path) -> None:
    rules = {*map(str, Rule), "not.yet_written"}
    # One cluster for each rule, distinguished by its job label.
    series = {name.replace("{", f'{{job="{rule}",'): "1x16" for rule in rules for name in reasons(rule)}
    ones = [{"labels": f'{{job="{rule}"}}', "value": 1} for rule in rules]
    expected = {"expr": 'count by (job) (ALERTS{alertstate="firing"})', "eval_time": "16m", "exp_samples": ones}
    check([case(16, series, set()) | {"promql_expr_test": [expected]}], tmp_path)


def test_catch_all_is_suppressed_by_faults_and_planned_work_but_not_by_reminders(tmp_path: Path) -> None:
    paused, other = {'paused{instance="a"}': "1x2000"}, reasons("gateway.unknown")
    down, ending = {'verdict{instance="a"}': "2x2000"}, CASES["CertificateEnds"][1]
    found = [
        (CASES["HostGone"][1] | reasons("chassis.dead", "bfd.down", "workload.host_down"), {"HostGone"}),
        (CASES["NoLeader"][1] | reasons("database.no_quorum", "chassis.unknown") | down, {"NoLeader"}),
        (reasons("database.inconsistent") | down, {"Down"}),
        (reasons("router.drained_standby"), {"NoStandby"}),
        (paused | reasons("chassis.daemon_dead"), set()),
        (ending | reasons("certificate.ending"), {"CertificateEnds"}),
        (paused | other, {"Degraded"}),
        (CASES["ChangesLost"][1] | other, {"ChangesLost", "Degraded"}),
        (ending | other, {"CertificateEnds", "Degraded"}),
        (reasons("router.drained_standby") | other, {"NoStandby", "Degraded"}),
        (CASES["LoadBalancerNoTarget"][1] | other, {"LoadBalancerNoTarget", "Degraded"}),
        (CASES["HostGone"][1] | reasons("tunnel.down"), {"HostGone", "DataPath"}),
        (reasons("host.no_upstream"), {"DataPath"}),
        (reasons("host.vlan_missing"), {"DataPath"}),
        (reasons("host.switch_limit"), {"DataPath"}),
        (reasons("host.switch_setting"), {"DataPath"}),
        (reasons("host.move_given_up"), {"DataPath"}),
    ]
    check([case(20, series, firing) for series, firing in found], tmp_path)


@pytest.mark.parametrize("name", ALERTS)
def test_alert_names_a_command_and_its_runbook(name: str) -> None:
    annotations = ALERTS[name]["annotations"]
    commands = re.findall(r"`ovenbird ([a-z-]+)", annotations["summary"])
    assert commands
    assert set(commands) <= LazyGroup.TABLE.keys()
    assert annotations["description"]
    assert annotations["page"] == f"docs/runbooks/{name}.md"


def test_every_alert_has_a_runbook_and_every_runbook_an_alert() -> None:
    assert {path.name for path in (DOCS / "runbooks").iterdir()} == {f"{name}.md" for name in ALERTS}


@pytest.mark.parametrize("name", ALERTS)
def test_runbook_has_the_standard_sections(name: str) -> None:
    text = (DOCS / "runbooks" / f"{name}.md").read_text()
    assert text.startswith(f"# {name}: ")
    assert re.findall(r"^## (.*)$", text, re.M) == ["Meaning", "Impact", "Diagnosis", "Mitigation", "Verification"]


def test_manual_lists_every_alert_with_its_duration_and_severity() -> None:
    page = (DOCS / "reference/alerts.md").read_text()
    rows = re.findall(r"^\| \[(\w+)\]\(\.\./runbooks/\1\.md\) \|.*\| (.+) \| (\w+) \|$", page, re.M)
    listed = {name: (wait.replace(" min", "m").replace(" h", "h"), severity) for name, wait, severity in rows}
    assert listed == {name: (rule.get("for", "At once"), rule["labels"]["severity"]) for name, rule in ALERTS.items()}


def test_dashboard_queries_are_valid_promql(tmp_path: Path) -> None:
    panels = json.loads((RULES.parent / "grafana.json").read_text())["panels"]
    asked = [target["expr"] for panel in panels for target in panel["targets"]]
    rules = [{"record": f"panel:{number}", "expr": each} for number, each in enumerate(asked)]
    file = tmp_path / "panels.yaml"
    file.write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": rules}]}))
    promtool("check", "rules", str(file))


def test_example_configuration_is_valid_and_matches_the_manual(tmp_path: Path) -> None:
    text = examples()["prometheus"].read_text()
    (tmp_path / "ovenbird-alerts.yaml").write_text(RULES.read_text())
    for name in ("ovenbird-token", "ovenbird-ca.pem"):
        (tmp_path / name).touch()
    (tmp_path / "prometheus.yml").write_text(text)
    promtool("check", "config", str(tmp_path / "prometheus.yml"))
    shown = text.partition("\nscrape_configs:")[2]
    assert textwrap.indent(f"scrape_configs:{shown}", "    ") in (DOCS / "how-to/monitoring.md").read_text(
        encoding="utf-8"
    )
