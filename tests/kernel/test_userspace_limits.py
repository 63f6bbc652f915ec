"""The kernel datapath has none of the limits that the manual lists for the userspace datapath."""

import os
import signal
import subprocess
from contextlib import ExitStack, contextmanager

import pytest
from tests.lab.cluster.datagrams import Datagram, echoing, query, replies, responders
from tests.lab.cluster.site import ADDRESS, DUAL_PUBLIC, FLOATING, OUTSIDE, OUTSIDE6, SMALL, RunningCluster, ping
from tests.lab.cluster.workloads.rule_protocols_support import arrived
from tests.lab.cluster.workloads.security_groups_support import attach
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Stop

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600), pytest.mark.topology(SMALL)]

STATELESS, BALANCED, PINNED, FLOATING6 = "172.16.0.171", "172.16.0.172", "172.16.0.173", "2001:db8::77"
SERVER, CLIENT = "10.77.0.11", "10.77.0.12"
LARGE = bytes(3000)
DECLARED = f"""
{DUAL_PUBLIC}
---
{{kind: Router, name: pinned, spec: {{external: {{network: public}}, gateways: {{mode: gateway-router}}}}}}
---
kind: Network
name: dual
spec: {{cidr: 10.77.0.0/24, cidr6: "fd00:77::/64", router: r1, domain: dual.example, dns: [{OUTSIDE}]}}
---
{{kind: Network, name: far, spec: {{cidr: 10.78.0.0/24, router: pinned}}}}
---
kind: SecurityGroup
name: udp
spec:
  in:
    - {{protocol: udp}}
    - {{protocol: sctp, ports: [3868]}}
    - {{protocol: icmpv4, types: [echo-request]}}
    - {{protocol: icmpv6, types: [echo-request]}}
---
{{kind: Port, name: server, spec: {{network: dual, address: {SERVER}, security_groups: [udp]}}}}
---
{{kind: Port, name: client, spec: {{network: dual, address: {CLIENT}, security_groups: [udp]}}}}
---
{{kind: Port, name: remote, spec: {{network: far, security_groups: [udp]}}}}
---
{{kind: Port, name: guest, spec: {{network: dual}}}}
---
{{kind: FloatingIP, name: remote, spec: {{network: public, port: remote, address: {PINNED}}}}}
---
kind: LoadBalancer
name: udp
spec: {{network: public, address: {BALANCED}, protocol: udp, ports: [{{port: 5000, targets: [{{port: server}}]}}]}}
"""
WHERE = {"server": "n1", "client": "n2", "remote": "n1"}


@pytest.fixture(scope="module")
def site(shared_lab):
    site = RunningCluster(shared_lab)
    assert site.facts("n1")["datapath"] == "system", "run `scripts/test-all kernel`"
    site.apply(DECLARED)
    attach(site, WHERE)
    with ExitStack() as stack:
        for name in WHERE:
            stack.enter_context(echoing(workload(site, name), 53, 5000))
        yield site


def workload(site, name):
    return site.lab.node(WHERE[name]).workload(name)


def echoes(place, address, data=b"x"):
    return eventually_sync(lambda: replies(place, {"": Datagram(address, 5000, data)}) == {"": data}, within_s=15)


@contextmanager
def floating(site, port, spec):
    site.apply(f"{{kind: FloatingIP, name: brief, spec: {{network: public, port: {port}, {spec}}}}}")
    try:
        yield
    finally:
        site.delete(("FloatingIP", "brief"))


def address6(site, name):
    def found():
        shown = workload(site, name).run(["ip", "-6", "-o", "address", "show", "scope", "global", "-tentative"]).stdout
        return shown and shown.split()[3].partition("/")[0]

    return eventually_sync(found, within_s=30, every_s=0.5)


def test_fragments_pass_a_load_balancer_and_an_ipv6_rule_with_a_protocol(site):
    echoes(workload(site, "client"), address6(site, "server"), LARGE)
    echoes(workload(site, "client"), BALANCED, LARGE)
    echoes(site.outside, BALANCED, LARGE)


def test_fragments_pass_a_rule_with_icmp_types(site):
    for address in (SERVER, address6(site, "server")):
        eventually_sync(lambda to=address: ping(workload(site, "client"), to, options=["-s", "3000"]), within_s=10)


def test_sctp_is_tracked_by_port(site):
    client, server, allowed = workload(site, "client"), workload(site, "server"), {f"132/3868@{SERVER}"}
    eventually_sync(lambda: arrived(client, server, allowed), within_s=10)
    assert arrived(server, client, {f"132/3868@{CLIENT}", f"132/3869@{CLIENT}"}) == {f"132/3868@{CLIENT}"}


def test_marked_dns_query_enters_a_tunnel_with_a_local_address(site):
    """The tunnels of OVN 25.03 have one, and routers mark the queries until the Northbound schema is converted."""
    host, setting = site.lab.node("n2"), "ovn-set-local-ip"
    host.run(["ovs-vsctl", "set", "Open_vSwitch", ".", f"external_ids:{setting}=true"]).checked()
    try:
        eventually_sync(lambda: "local_ip" in host.run(["ovs-vsctl", "show"]).stdout, within_s=10)
        asked = {"": Datagram(SERVER, 53, query("www.example.org"))}
        eventually_sync(lambda: responders(site.workload("vm2"), asked) == {"": "server"}, within_s=10)
    finally:
        host.run(["ovs-vsctl", "remove", "Open_vSwitch", ".", "external_ids", setting]).checked()


def test_pings_with_the_same_identifier_share_an_snat_address(site):
    for place in (site.workload("vm1"), workload(site, "client")):
        eventually_sync(lambda place=place: ping(place, OUTSIDE), within_s=10)
    assert ping(site.workload("vm1"), OUTSIDE, options=["-e", "77"])
    assert ping(workload(site, "client"), OUTSIDE, options=["-e", "77"])


def test_running_ipv6_ping_follows_its_floating_ip(site):
    address6(site, "server")

    def entries():
        gateway = site.lab.node(site.active("r1"))
        dump = gateway.run(["ovs-appctl", "dpctl/dump-conntrack"]).stdout.splitlines()
        return [line for line in dump if line.startswith("icmpv6") and f"dst={FLOATING6}," in line]

    def is_tracked():
        return any(f"dst={OUTSIDE6}," in line.partition("reply")[0] for line in entries())

    options = {"stdout": subprocess.DEVNULL, "start_new_session": True}
    with ExitStack() as stack:
        with floating(site, "server", f'address6: "{FLOATING6}"'):
            running = stack.enter_context(workload(site, "server").popen(["ping", "-w90", OUTSIDE6], **options))
            stack.callback(os.killpg, running.pid, signal.SIGKILL)
            eventually_sync(lambda: ping(site.outside, FLOATING6), within_s=15)
            eventually_sync(is_tracked, within_s=10)
        eventually_sync(lambda: not entries(), within_s=5, every_s=0.5)
        assert running.poll() is None


def test_workloads_reach_the_clusters_own_addresses_through_a_gateway_router(site):
    echoes(workload(site, "remote"), BALANCED)
    echoes(workload(site, "client"), PINNED)
    echoes(workload(site, "remote"), PINNED)
    eventually_sync(lambda: ping(workload(site, "remote"), FLOATING), within_s=10)


def test_workload_with_a_group_reaches_itself_through_its_stateless_floating_ip(site):
    with floating(site, "client", f"address: {STATELESS}, stateless: true, distributed: true"):
        echoes(site.outside, STATELESS)
        echoes(workload(site, "client"), STATELESS)


def test_switch_forwards_while_its_database_does_not_respond(site):
    host = site.lab.node("n1")
    agent = Stop(lab=site.lab, node="n1", daemon="agent")
    agent.inject()
    try:
        host.run(["ovs-appctl", "-t", "ovsdb-server", "exit"]).checked()
        eventually_sync(lambda: not host.run(["ovs-vsctl", "--timeout=1", "show"]).ok, within_s=5)
        host.run(["ovs-appctl", "revalidator/purge"]).checked()  # so that the pings need new datapath flows
        assert all(ping(site.workload("vm1"), ADDRESS["vm3"]) for _ in range(3))
    finally:
        agent.heal()
    site.settled()


def test_interface_that_is_deleted_is_released_and_opened_again(site):
    host, create = site.lab.node("n2"), "ip link add guest0 up type veth peer name guest1; ip link set guest1 up"
    plug = "ovs-vsctl add-port br-int guest0 -- set Interface guest0 external_ids:iface-id=guest"
    agent = Stop(lab=site.lab, node="n2", daemon="agent")
    agent.inject()
    try:
        for command, bound in ((f"{create}; {plug}", "n2"), ("ip link delete guest0", ""), (create, "n2")):
            host.run(["sh", "-ec", command]).checked()
            eventually_sync(lambda bound=bound: site.bound_to("guest") == bound, within_s=5, every_s=0.5)
    finally:
        agent.heal()
        host.run(["sh", "-c", "ovs-vsctl del-port guest0; ip link delete guest0"])
    site.settled()
