"""A site in which automatic actions are expensive, with traffic and a record of what the agents do.

`OVENBIRD_PORTS` and `OVENBIRD_ROUTERS` select another size.
"""

import os
import re
from collections import Counter

from tests.lab.cluster.site import OUTSIDE, RunningCluster, quiet
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.drill.load.load import Stream

PORTS, ROUTERS = int(os.environ.get("OVENBIRD_PORTS", "6000")), int(os.environ.get("OVENBIRD_ROUTERS", "200"))
PATIENCE_S = 20 + PORTS / 75
NETWORKS = ("large", "large2", "large3", "large4")
"""n1 has the flows of all. In OVN 23.03, the time for the first flows grows with the square of a network's size."""
CHASSIS = ("g1", "g2", "n1")
GATEWAY_PORT, FLOATING = "cr-main_public", "172.16.0.101"
VLANS = (101, 102, 103)
"""Further external networks. On a single one, a multicast to 200 routers would exceed Open vSwitch's resubmit limit."""
LAB_FILE = """
gateways: {hold_down_s: 3}
outside:
  - {address: 172.16.0.254/22}
  - {address: 10.101.0.254/24, vlan: 101}
  - {address: 10.102.0.254/24, vlan: 102}
  - {address: 10.103.0.254/24, vlan: 103}
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
"""
DECLARED = f"""
{{kind: ExternalNetwork, name: public, spec: {{physnet: ext, cidr: 172.16.0.0/22, gateway: {OUTSIDE}}}}}
{{kind: Network, name: large, spec: {{cidr: 10.20.0.0/16, router: main}}}}
{{kind: Network, name: small, spec: {{cidr: 10.21.0.0/24, router: main}}}}
{{kind: Port, name: client, spec: {{network: large, address: 10.20.0.11}}}}
{{kind: Port, name: server, spec: {{network: small, address: 10.21.0.12}}}}
{{kind: Port, name: guest, spec: {{network: small, address: 10.21.0.70, mac: "52:54:00:00:00:70"}}}}
{{kind: FloatingIP, name: server, spec: {{network: public, port: server, address: {FLOATING}}}}}
"""
STREAMS = (
    Stream(name="local", node="n1", workload="client", target="10.21.0.12"),
    Stream(name="outbound", node="n1", workload="client", target=OUTSIDE),
    Stream(name="inbound", node="outside", workload="", target=FLOATING),
)
_PLUG_GUEST = """
ip link add guest type veth peer name guest-peer
ip link set guest-peer up
ip link set guest up
ovs-vsctl add-port br-int guest -- set Interface guest external_ids:iface-id=guest
"""
_ACTIONS = {
    "start": r'"daemon\.(?:started|returned)".*?"daemon": "([\w-]+)"',
    "kill": r'"(?:daemon\.hung_killed|fitness\.hung_controller_ended)".*?"daemon": "([\w-]+)"',
    "renew": r'"daemon\.renewed".*?"daemon": "([\w-]+)"',
    "repair": r'"switch\.repaired".*?"what": "(.*?)"',
    "restore": r'"conf_db\.restored".*?"file": ".*/(.*?)"',
    "use": r'"southbound\.(copy)_taken"',
    "forget": r'"southbound\.(rebuilt)"',
}


def router(name, address, network="public"):
    spec = f"external: {{network: {network}, address: {address}}}, gateways: {{failback_delay_s: 5}}"
    return f"{{kind: Router, name: {name}, spec: {{{spec}}}}}"


def balancer(name, address):
    ports = "[{port: 80, targets: [{port: client}, {port: server}]}]"
    return f"{{kind: LoadBalancer, name: {name}, spec: {{network: public, address: {address}, ports: {ports}}}}}"


def _prepare(lab):
    site = LargeSite(lab)
    objects = [*DECLARED.strip().splitlines(), router("main", "172.16.0.1"), balancer("web", "172.16.0.102")]
    per_network = ROUTERS // (1 + len(VLANS))
    objects += [router(f"r{number}", f"172.16.1.{number}") for number in range(1, per_network)]
    for vlan in VLANS:
        spec = f"physnet: ext, vlan: {vlan}, cidr: 10.{vlan}.0.0/24, gateway: 10.{vlan}.0.254"
        objects.append(f"{{kind: ExternalNetwork, name: vlan{vlan}, spec: {{{spec}}}}}")
        for number in range(1, 1 + per_network):
            objects.append(router(f"r{vlan}-{number}", f"10.{vlan}.0.{number}", f"vlan{vlan}"))
    for number, name in enumerate(NETWORKS[1:], 22):
        objects.append(f"{{kind: Network, name: {name}, spec: {{cidr: 10.{number}.0.0/16, router: main}}}}")
    for number in range(PORTS - 3):
        objects.append(f"{{kind: Port, name: x{number}, spec: {{network: {NETWORKS[number % len(NETWORKS)]}}}}}")
    done = site.cli("apply", "-f", "-", given="\n---\n".join(objects), timeout_s=300)
    assert done.status == 0, done
    site.shell("n1", _PLUG_GUEST)
    for port in ("client", "server"):
        site.api.post(
            "/v1/attachments", {"port": port, "node": "n1", "spec": {"type": "namespace", "address": "static"}}
        )
    site.await_rest()


LARGE = Topology.of(LAB_FILE, prepare=_prepare)


class LargeSite(RunningCluster):
    """The running cluster."""

    def shell(self, host, script):
        return self.lab.node(host).run(["sh", "-ec", script], timeout_s=300).checked(subject=host).stdout

    def log(self, host, file):
        return self.lab.node(host).path(f"/var/log/{file}").read_text(errors="replace")

    def actions(self):
        """Count the agents' actions, such as `n1: start ovn-controller`."""
        counts = Counter()
        for host in CHASSIS:
            log = self.log(host, "ovenbird/agent.log")
            for verb, pattern in _ACTIONS.items():
                counts.update(f"{host}: {verb} {subject}" for subject in re.findall(pattern, log))
            counts[f"{host}: recompute"] = self.log(host, "ovn/ovn-controller.log").count("triggered force recompute")
        return counts

    def is_idle(self, host):
        """Return whether a host's ovn-controller has installed its flows, and the switch has confirmed them."""
        done = self.lab.node(host).run(["ovn-appctl", "-T", "1", "-t", "ovn-controller", "memory/show"])
        return "ofctrl_installed_flow_usage" in done.stdout and "oflow_update_usage" not in done.stdout

    def await_rest(self):
        """Wait until the cluster is healthy, no router will move, and no ovn-controller is computing."""

        def is_at_rest():
            assert not (busy := [host for host in CHASSIS if not self.is_idle(host)]), busy
            status = self.status()
            assert status["verdict"] == "healthy", [reason["message"] for reason in status["reasons"]][:5]
            return self.is_on_preferred() and not self.is_moving()

        eventually_sync(lambda: quiet(is_at_rest), within_s=PATIENCE_S, every_s=2)
