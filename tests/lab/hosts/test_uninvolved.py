"""The Ovenbird database tells a host only of changes that concern it, as the server's own log of its messages shows."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pytest
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import parse_cluster
from ovenbird.plan.objects.rows import row_uuid
from ovenbird_lab.drill.load.testbed import attach, document, wait_attached
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab

HOSTS = """
outside: [{address: 172.16.0.254/24}]
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
  - {name: n3, roles: [compute]}
"""
pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(Topology.of(HOSTS, agents=False))]

WITHIN_S = 40
NOTIFICATION = re.compile(r'ssl:([\d.]+):\d+: send notification, method="update3", params=(.*)')
DETACHED = row_uuid("Object", "Port/vm4")
"""One test detaches this port from n2, which monitors it until its next look at the switch, during any later test."""


class TwoTenants:
    """n1 has workloads on the network blue, n2 on red, and each network has its own router. n3 has not joined."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.api = lab, LabApi(lab)
        self._log = lab.node("c1").disk("/var/log/ovenbird/db.log")

    def is_healthy(self) -> bool:
        with suppress(Unavailable):
            return self.api.get("/v1/status")["verdict"] == "healthy"
        return False

    def apply(self, *documents: dict[str, Any]) -> None:
        self.api.post("/v1/apply", {"documents": [{"file": "t", "text": "\n---\n".join(map(json.dumps, documents))}]})

    def attach(self, port: str, network: str, host: str) -> None:
        self.apply(document("Port", port, {"network": network}))
        attach(self.api, port, host)
        wait_attached(self.api, [port], WITHIN_S)

    def address(self, host: str) -> str:
        return str(self.api.get(f"/v1/objects/Host/{host}")["spec"]["address"])

    def known_hosts(self, host: str) -> dict[str, str]:
        """Return the zone of each host in a host's copy of the cluster configuration."""
        text = self.lab.node(host).path(str(Layout().cached_cluster_file)).read_text()
        return {each.name: each.zone for each in parse_cluster(text).cluster.hosts}

    @contextmanager
    def messages(self) -> Iterator[dict[str, list[str]]]:
        """Collect the notifications that the server sends meanwhile, by host."""
        hosts, found = {self.address(host): host for host in ("g1", "n1", "n2")}, defaultdict[str, list[str]](list)
        start = self._log.stat().st_size
        yield found
        # The server writes its log in the background, in order.
        marker = f"marker-{start}"
        query = json.dumps(["Ovenbird", {"op": "comment", "comment": marker}])
        self.lab.node("c1").run(["ovsdb-client", "query", "unix:/run/ovenbird/db.sock", query]).checked()
        eventually_sync(lambda: marker.encode() in self._log.read_bytes()[start:], within_s=WITHIN_S)
        self.logged = self._log.read_bytes()[start:].decode()
        for address, message in NOTIFICATION.findall(self.logged):
            host = hosts.get(address, address)
            if host != "n2" or json.loads(message)[2].get("Object", {}).keys() != {DETACHED}:
                found[host].append(message)


@pytest.fixture(scope="module")
def site(shared_lab: Lab) -> TwoTenants:
    shared_lab.start_cluster(without={"n3"})
    site = TwoTenants(shared_lab)
    # The only central agent restarts its tasks when the gateway has joined.
    eventually_sync(site.is_healthy, within_s=WITHIN_S)
    for number, name in enumerate(("blue", "red")):
        network = {"cidr": f"192.168.{number}.0/24", "router": name}
        site.apply(document("Router", name, {}), document("Network", name, network))
    for port, network, host in (("vm1", "blue", "n1"), ("vm2", "red", "n2"), ("vm3", "red", "n2")):
        site.attach(port, network, host)
    site.api.post("/v1/connectivity", {"ports": ["vm1", "vm2"]})
    shared_lab.node("c1").run(["ovs-appctl", "-t", "/run/ovenbird/db.ctl", "vlog/set", "jsonrpc:file:dbg"]).checked()
    return site


def test_changes_of_other_workloads_reach_only_their_host(site: TwoTenants) -> None:
    with site.messages() as sent:
        site.apply(document("Port", "unattached", {"network": "blue"}), document("SecurityGroup", "web", {}))
        site.apply(document("Network", "red", {"cidr": "192.168.1.0/24", "router": "red", "mtu": 1400}))
        site.attach("vm4", "red", "n2")
        site.api.delete("/v1/attachments/vm4")
    assert sent["n2"]
    assert (sent["n1"], sent["g1"]) == ([], [])


def test_change_of_a_router_reaches_only_the_gateways_and_the_hosts_behind_it(site: TwoTenants) -> None:
    with site.messages() as sent:
        site.apply(document("Router", "red", {"routes": [{"to": "10.9.0.0/24", "via": "192.168.1.99"}]}))
    assert (len(sent["n1"]), len(sent["n2"]), len(sent["g1"])) == (0, 1, 1)


def test_workload_follows_a_change_of_its_network(site: TwoTenants) -> None:
    site.apply(document("Network", "blue", {"cidr": "192.168.0.0/24", "router": "blue", "mtu": 1300}))
    show = ["ip", "-n", "vm1", "link"]
    eventually_sync(lambda: "mtu 1300" in site.lab.node("n1").run(show).stdout, within_s=WITHIN_S)
    wait_attached(site.api, ["vm1"], WITHIN_S)


def test_request_reaches_only_the_hosts_that_it_names(site: TwoTenants) -> None:
    with site.messages() as sent:
        pings = site.api.post("/v1/connectivity", {"ports": ["vm2", "vm3"]})["pings"]
    assert {(ping["host"], ping["state"]) for ping in pings} == {("n2", "answered")}
    assert sent["n2"]
    assert (sent["n1"], sent["g1"]) == ([], [])


def test_logs_do_not_pass_through_the_database(site: TwoTenants) -> None:
    with site.messages():
        hosts = site.api.post("/v1/hosts/logs", {})["hosts"]
    assert all("ovn-controller.log" in hosts[name]["logs"] for name in ("g1", "n1", "n2")), hosts
    assert not re.search(r'packed\\": \\"[^\\]', site.logged)


def test_compute_host_hears_of_a_change_of_a_gateway_but_not_of_another_compute_host(site: TwoTenants) -> None:
    with site.messages() as sent:
        site.lab.join("n3")
        await_healthy(site.lab)
    assert sent["g1"], "a gateway needs the addresses and chassis names of all hosts"
    assert (sent["n1"], sent["n2"]) == ([], [])
    assert "n3" not in site.known_hosts("n1")

    site.apply(document("Host", "g1", site.api.get("/v1/objects/Host/g1")["spec"] | {"zone": "east"}))
    everyone = {"c1": "", "g1": "east", "n1": "", "n2": "", "n3": ""}
    eventually_sync(lambda: site.known_hosts("n1") == everyone, within_s=WITHIN_S)
    await_healthy(site.lab)
