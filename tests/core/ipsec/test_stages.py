"""When a cluster may begin and advance, and what its status says about missing keys."""

from dataclasses import replace

import pytest
from tests.core.status.health_support import healthy

from ovenbird.model.cluster import Cluster, IpsecStage
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.ipsec import IpsecReport
from ovenbird.model.reports.sections import TunnelsReport
from ovenbird.plan.ipsec.negotiation import NO_ANSWER
from ovenbird.plan.ipsec.stages import cluster_problems, next_step
from ovenbird.plan.operations.progress import Waiting
from ovenbird.plan.status.observation import Report
from ovenbird.plan.status.rules.ipsec import ipsec_rules

OFF, KEYS, SENDING, ON = IpsecStage
CLUSTER = Cluster(name="site", hosts=(), tls="/keys", declared=True)
FIT = HostFacts(datapath="system", tunnels=TunnelsReport(interface_mtu=1537))


def at(stage: IpsecStage, **fields) -> HostFacts:
    return replace(FIT, ipsec=IpsecReport(stage=stage.value, **fields))


@pytest.mark.parametrize(
    ("stage", "target", "facts", "expected"),
    [
        (OFF, ON, FIT, KEYS),
        (KEYS, ON, FIT, Waiting("waiting for h1 (applying the step)")),
        (KEYS, ON, at(KEYS, peers=1), Waiting("waiting for h1 (negotiating keys)")),
        (KEYS, ON, at(KEYS), SENDING),
        (SENDING, ON, at(KEYS), Waiting("waiting for h1 (applying the step)")),
        (SENDING, ON, None, Waiting("waiting for h1 (not reporting)")),
        (ON, OFF, at(ON, peers=1, trouble="broken"), SENDING),
        (SENDING, OFF, at(ON), Waiting("waiting for h1 (applying the step)")),
        (ON, OFF, replace(FIT, ipsec=IpsecReport()), SENDING),
        (KEYS, OFF, at(KEYS), OFF),
    ],
)
def test_next_stage(stage: IpsecStage, target: IpsecStage, facts: HostFacts | None, expected: object) -> None:
    assert next_step(stage, target, {"h1": facts}) == expected


@pytest.mark.parametrize(
    ("cluster", "facts", "chassis", "words"),
    [
        (replace(CLUSTER, tls="", declared=False), FIT, "h1", "cert encrypt"),
        (replace(CLUSTER, declared=False), FIT, "h1", "cluster file"),
        (replace(CLUSTER, underlay_mtu=1501), FIT, "h1", "from 1537 to 1538"),
        (CLUSTER, replace(FIT, datapath="netdev"), "h1", "userspace datapath"),
        (CLUSTER, replace(FIT, is_offloaded=True), "h1", "hardware offload"),
        (CLUSTER, FIT, "stranger", "cut off: stranger"),
    ],
)
def test_refusals(cluster: Cluster, facts: HostFacts, chassis: str, words: str) -> None:
    (problem,) = cluster_problems(cluster, {"h1": facts}, [chassis])
    assert words in problem.render()


def findings(stage: IpsecStage = ON, **hosts: HostFacts) -> list[tuple[str, str, str]]:
    snapshot = healthy(ipsec=stage, reports={name: Report(facts=facts, host_now_s=0) for name, facts in hosts.items()})
    return [(reason.rule, reason.subject, reason.message.rpartition(": ")[2]) for reason in ipsec_rules(snapshot)]


def test_status_names_the_pair_unless_the_peer_is_down() -> None:
    lacking = at(ON, without_keys={"n2": NO_ANSWER})
    assert findings(n1=lacking) == []
    assert findings(n1=lacking, n2=at(ON)) == [("tunnel.no_keys", "n1-n2", NO_ANSWER)]
    assert findings(n1=lacking, g1=lacking, n2=at(ON, trouble="it hangs")) == [
        ("tunnel.no_keys", "n2", "on n2, it hangs"),
        ("host.ipsec", "n2", "it hangs"),
    ]


def test_status_reports_an_abandoned_operation() -> None:
    assert [rule for rule, *_ in findings(SENDING)] == ["host.ipsec_stage"]


def test_status_reports_hardware_offload_only_with_ipsec() -> None:
    offloaded = replace(at(ON), is_offloaded=True)
    assert [rule for rule, *_ in findings(n1=offloaded)] == ["host.ipsec_offload"]
    assert findings(OFF, n1=offloaded) == []
