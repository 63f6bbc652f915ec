"""Rules for protocols other than TCP, UDP and ICMP, and groups that allow nothing, verified with real packets."""

from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import OUTSIDE, RunningCluster, own_address6, ping
from tests.lab.cluster.workloads.rule_protocols_support import arrived
from tests.lab.cluster.workloads.security_groups_support import attach
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Workload

pytestmark = pytest.mark.lab

WHERE = {"sender": "n1", "receiver": "n2"}
SENDER, RECEIVER = "192.168.74.11", "192.168.74.12"
DECLARED = f"""
{{kind: SecurityGroup, name: sending, spec: {{in: none, out: none}}}}
---
{{kind: SecurityGroup, name: receiving, spec: {{in: none, out: none}}}}
---
{{kind: Network, name: protocols, spec: {{cidr: 192.168.74.0/24, cidr6: "fd00:74::/64", router: r1}}}}
---
{{kind: Port, name: sender, spec: {{network: protocols, address: {SENDER}, security_groups: [sending]}}}}
---
{{kind: Port, name: receiver, spec: {{network: protocols, address: {RECEIVER}, security_groups: [receiving]}}}}
"""
RULES = """[
  {protocol: VRRP}, {protocol: gre}, {protocol: esp}, {protocol: ah}, {protocol: ospf}, {protocol: igmp},
  {protocol: "253"}, {protocol: sctp, ports: [3868]}, {protocol: icmpv6, types: [echo-request]}]"""


@pytest.fixture(scope="module")
def pair(whole: RunningCluster) -> Iterator[tuple[Workload, Workload]]:
    """The sender and the receiver. They get their addresses by DHCP and SLAAC while their groups allow nothing."""
    whole.apply(DECLARED)
    attach(whole, WHERE)
    yield whole.lab.node("n1").workload("sender"), whole.lab.node("n2").workload("receiver")
    for port in WHERE:
        whole.api.delete(f"/v1/attachments/{port}")
    done = whole.cli("delete", "-f", "-", given=DECLARED)
    assert done.status == 0, done


def declare(site: RunningCluster, *, sending: str, receiving: str, more: str = "") -> None:
    groups = {"sending": sending, "receiving": receiving}
    text = "".join(f"---\n{{kind: SecurityGroup, name: {name}, spec: {spec}}}\n" for name, spec in groups.items())
    done = site.cli("apply", "-f", "-", "--wait", given=f"{text}---\n{more}")
    assert done.status == 0, done


@pytest.mark.parametrize("direction", ["in", "out"])
def test_only_the_named_protocols_pass(whole: RunningCluster, pair: tuple[Workload, Workload], direction: str) -> None:
    sender, receiver = pair
    own_address6(sender)
    receiver6 = own_address6(receiver)
    if direction == "in":
        declare(whole, sending="{}", receiving=f"{{in: {RULES}}}")
    else:
        declare(whole, sending=f"{{out: {RULES}}}", receiving="{in: [{protocol: any}]}")
    both = (RECEIVER, receiver6)
    allowed = {f"{what}@{address}" for what in ("47", "50", "89", "112", "253", "132/3868") for address in both}
    allowed |= {f"2@{RECEIVER}", "112@224.0.0.18", "112@ff02::12%eth0", f"51/254@{RECEIVER}", f"51/253@{receiver6}"}
    # In IPv6, AH is an extension header, so the protocol within it decides.
    denied = {f"{what}@{address}" for what in ("254", "132/3869") for address in both} | {f"51/254@{receiver6}"}

    def as_declared() -> bool:
        assert arrived(sender, receiver, allowed | denied) == allowed
        return True

    eventually_sync(as_declared, within_s=10)
    eventually_sync(lambda: ping(sender, receiver6), within_s=10)
    assert not ping(sender, RECEIVER)


def test_none_allows_only_replies_and_what_other_groups_allow(
    whole: RunningCluster, pair: tuple[Workload, Workload]
) -> None:
    sender, receiver = pair
    own_address6(sender)
    receiver6 = own_address6(receiver)
    declare(whole, sending="{in: [{protocol: icmp}], out: none}", receiving="{in: [{protocol: any}]}")
    eventually_sync(lambda: ping(receiver, SENDER), within_s=10)
    assert not arrived(sender, receiver, {f"254@{RECEIVER}", f"254@{receiver6}", "112@224.0.0.18"})
    assert not ping(sender, OUTSIDE)
    assert "the port may send nothing" in whole.cli("trace", "sender", "receiver").out
    assert "out dropped" in whole.cli("describe", "sg", "sending").out

    port = f"{{network: protocols, address: {SENDER}, security_groups: [sending, receiving]}}"
    outside = f"{{in: none, out: [{{to: [{OUTSIDE}/32]}}]}}"
    declare(
        whole, sending="{in: none, out: none}", receiving=outside, more=f"{{kind: Port, name: sender, spec: {port}}}"
    )
    eventually_sync(lambda: ping(sender, OUTSIDE), within_s=10)
    assert not ping(whole.workload("vm1"), SENDER)
    whole.apply(DECLARED)
