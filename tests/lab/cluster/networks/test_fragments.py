"""Fragmented packets and security groups, in a network whose fragments are small."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from tests.lab.cluster.datagrams import Datagram, echoing, replies
from tests.lab.cluster.site import RunningCluster, ping
from tests.lab.cluster.workloads.security_groups_support import attach
from tests.waiting import eventually_sync

from ovenbird.model.manifests.documents import parse_documents

pytestmark = pytest.mark.lab

WHERE = {"receiver": "n1", "trusted": "n2", "stranger": "n1"}
RECEIVER, TRUSTED = "10.57.6.11", "10.57.6.12"
DECLARED = f"""
kind: SecurityGroup
name: fragments
spec:
  in:
    - {{protocol: udp, from: [{TRUSTED}/32]}}
    - {{protocol: icmp, from: [{TRUSTED}/32]}}
    - {{protocol: udp, ports: [5000]}}
    - {{protocol: icmp, types: [echo-reply]}}
---
{{kind: Network, name: narrow, spec: {{cidr: 10.57.6.0/24, mtu: 576}}}}
---
{{kind: Port, name: receiver, spec: {{network: narrow, address: {RECEIVER}, security_groups: [fragments]}}}}
---
{{kind: Port, name: trusted, spec: {{network: narrow, address: {TRUSTED}}}}}
---
{{kind: Port, name: stranger, spec: {{network: narrow}}}}
"""
LARGE = bytes(3000)


@pytest.fixture(scope="module")
def narrow(whole: RunningCluster) -> Iterator[RunningCluster]:
    with ExitStack() as stack:
        whole.apply(DECLARED)
        stack.callback(whole.delete, *(document.key for document in parse_documents(DECLARED, "test")))
        for port in WHERE:
            stack.callback(whole.api.delete, f"/v1/attachments/{port}")
        attach(whole, WHERE)
        stack.enter_context(echoing(whole.lab.node("n1").workload("receiver"), 5000, 5001))
        yield whole


@pytest.mark.ci
def test_fragments_pass_a_rule_without_ports(narrow: RunningCluster) -> None:
    trusted = narrow.lab.node("n2").workload("trusted")
    eventually_sync(
        lambda: replies(trusted, {"large": Datagram(RECEIVER, 5001, LARGE)}) == {"large": LARGE}, within_s=10
    )
    assert ping(trusted, RECEIVER, options=["-s", "3000"])


def test_fragments_pass_a_rule_with_ports_unless_check_says_otherwise(narrow: RunningCluster) -> None:
    stranger = narrow.lab.node("n1").workload("stranger")
    is_limited = any(each["rule"] == "datapath.fragments" for each in narrow.api.get("/v1/check")["findings"])
    sent = {
        "small": Datagram(RECEIVER, 5000),
        "large": Datagram(RECEIVER, 5000, LARGE),
        "denied": Datagram(RECEIVER, 5001, LARGE),
    }
    expected = {"small"} if is_limited else {"small", "large"}
    eventually_sync(lambda: set(replies(stranger, sent)) == expected, within_s=10)


def test_fragmented_echo_request_is_not_taken_for_a_reply(narrow: RunningCluster) -> None:
    stranger = narrow.lab.node("n1").workload("stranger")
    eventually_sync(lambda: replies(stranger, {"small": Datagram(RECEIVER, 5000)}), within_s=10)
    assert not ping(stranger, RECEIVER, options=["-s", "3000"])
