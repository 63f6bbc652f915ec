"""The lab in which takeovers are tested: one router, with workloads on a compute host and on a gateway."""

import contextlib
from collections.abc import Iterator

from tests.lab.cluster.site import OUTSIDE, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Fault
from ovenbird_lab.lab.lab import Lab

LAB_FILE = """
gateways: {hold_down_s: 1, longest_hold_down_s: 1}
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway, compute]}
  - {name: n1, roles: [compute]}
"""
FLOATING, DELETED, BALANCER = "172.16.0.11", "172.16.0.12", "172.16.0.13"
DECLARED = f"""
- {{kind: ExternalNetwork, name: ext, spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: {OUTSIDE}}}}}
- {{kind: Router, name: r, spec: {{external: {{network: ext}}, gateways: {{failback: manual}}}}}}
- {{kind: Network, name: net, spec: {{cidr: 192.168.201.0/24, router: r}}}}
- {{kind: Port, name: client, spec: {{network: net}}}}
- {{kind: Port, name: server, spec: {{network: net}}}}
- {{kind: Port, name: local, spec: {{network: net}}}}
- {{kind: FloatingIP, name: server, spec: {{network: ext, port: server, address: {FLOATING}}}}}
- kind: LoadBalancer
  name: web
  spec: {{network: ext, address: {BALANCER}, ports: [{{port: 80, targets: [{{port: client}}]}}]}}
"""
HOSTS = {"client": "n1", "server": "n1", "local": "g2"}


def prepare(lab: Lab) -> None:
    site = RunningCluster(lab)
    site.apply(DECLARED)
    for port, host in HOSTS.items():
        assert site.cli("port", "attach", port, "--node", host, "--static", "--wait").status == 0


def forwards(site: RunningCluster) -> bool:
    senders = (site.lab.node(HOSTS[port]).workload(port) for port in ("client", "local"))
    return all(ping(sender, OUTSIDE) for sender in senders) and ping(site.outside, FLOATING)


def move_to(site: RunningCluster, gateway: str) -> None:
    """It is refused while the gateway's hold-down after the previous test lasts."""
    eventually_sync(lambda: site.cli("gateway", "move", "r", "--to", gateway, "--wait").status == 0, within_s=10)


@contextlib.contextmanager
def during(fault: Fault) -> Iterator[None]:
    fault.inject()
    try:
        yield
    finally:
        fault.heal()
