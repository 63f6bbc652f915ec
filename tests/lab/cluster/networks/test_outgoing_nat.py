"""SNAT addresses that are chosen per network or per port."""

import subprocess

import pytest
from tests.lab.cluster.site import DECLARED, OUTSIDE, R1, RunningCluster
from tests.waiting import eventually_sync

pytestmark = pytest.mark.lab

OF_BLUE, OF_VM9 = "172.16.0.185", "172.16.0.186"
CHOSEN = f"[{{address: {OF_BLUE}, networks: [blue]}}, {{address: {OF_VM9}, ports: [vm9]}}]"
ROUTER = f"{{kind: Router, name: r1, spec: {{external: {{network: public, address: {R1}, outgoing: {CHOSEN}}}}}}}"
PORT = "{kind: Port, name: vm9, spec: {network: blue}}"
SERVER = """
import socket
server = socket.create_server(("", 9100))
print("up", flush=True)
while True:
    connection, client = server.accept()
    connection.sendall(client[0].encode())
    connection.close()
"""
CLIENT = f"import socket; print(socket.create_connection(('{OUTSIDE}', 9100), timeout=2).recv(99).decode())"


@pytest.mark.ci
def test_networks_and_ports_use_their_chosen_snat_address(site: RunningCluster) -> None:
    def seen_as(name: str, node: str) -> str:
        return site.lab.node(node).workload(name).run(["python3", "-c", CLIENT], timeout_s=10).stdout.strip()

    with site.outside.popen(["python3", "-c", SERVER], stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout.readline() == "up\n"
            site.apply(f"{PORT}\n---\n{ROUTER}")
            site.api.post("/v1/attachments", {"port": "vm9", "node": "n2", "spec": {"type": "namespace"}})
            eventually_sync(lambda: seen_as("vm1", "n1") == OF_BLUE, within_s=20)
            eventually_sync(lambda: seen_as("vm9", "n2") == OF_VM9, within_s=20)
            site.apply(DECLARED)
            eventually_sync(lambda: seen_as("vm1", "n1") == R1, within_s=20)
        finally:
            server.kill()
            site.apply(DECLARED)
            site.api.delete("/v1/attachments/vm9")
            site.delete(("Port", "vm9"))
