"""What `test_load_balancers.py` shares with other tests."""

import json
import os
import signal
import subprocess
from contextlib import ExitStack

from tests.interfaces.command import Done, ovenbird

from ovenbird.client.client import Client
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, Workload

VIP = "172.16.0.150"
PLACES = {"vm1": "n1", "vm2": "n2", "vm3": "n1"}
NETWORKS = """\
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
{kind: Router, name: r1, spec: {external: {network: public}}}
---
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}
---
{kind: Network, name: green, spec: {cidr: 192.168.2.0/24, router: r1}}
---
{kind: Port, name: vm1, spec: {network: blue}}
---
{kind: Port, name: vm2, spec: {network: blue}}
---
{kind: Port, name: vm3, spec: {network: green}}
---
{kind: Port, name: late, spec: {network: blue}}
---
{kind: FloatingIP, name: vm1-public, spec: {network: public, port: vm1, address: 172.16.0.160}}
"""
SERVER = """
import socket, sys, threading
def answer_udp(s):
    while True:
        s.sendto(sys.argv[1].encode(), s.recvfrom(99)[1])
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind(("", 8053))
threading.Thread(target=answer_udp, args=(udp,), daemon=True).start()
tcp = socket.create_server(("", 8080), backlog=64)
print("up", flush=True)
while True:
    connection, client = tcp.accept()
    connection.sendall(f"{sys.argv[1]} {client[0]}".encode())
    connection.close()
"""
CLIENT = """
import json, socket, sys
got = []
for _ in range(int(sys.argv[3])):
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=1) as connection:
            got.append(connection.recv(99).decode())
    except OSError as error:
        got.append(f"failed: {error}")
print(json.dumps(got))
"""


def cli(lab: Lab, *args: str, given: str = "") -> Done:
    done = ovenbird(*args, server=lab.central_sockets()[0], given=given)
    assert done.status == 0, done
    return done


def apply(lab: Lab, name: str, port: int, *targets: str, **fields: object) -> None:
    target_port = 8053 if fields.get("protocol") == "udp" else 8080
    listeners = [{"port": port, "targets": [{"port": target, "target_port": target_port} for target in targets]}]
    spec = {"network": "public", "address": VIP, "ports": listeners, **fields}
    document = json.dumps({"kind": "LoadBalancer", "name": name, "spec": spec})
    assert cli(lab, "apply", "-f", "-", "--wait", "-o", "json", given=document).json["realised"]["state"] == "done"


def answers(client: Node | Workload, port: int, count: int = 12, address: str = VIP) -> list[str]:
    """Open new connections and return each response: the workload's name and the client address that it sees."""
    done = client.run(["python3", "-c", CLIENT, address, str(port), str(count)], timeout_s=60).checked()
    found: list[str] = json.loads(done.stdout)
    return found


def workload(lab: Lab, name: str) -> Workload:
    return lab.node(PLACES.get(name, "n2")).workload(name)


def server(lab: Lab, name: str) -> ExitStack:
    started = workload(lab, name).popen(
        ["python3", "-c", SERVER, name], stdout=subprocess.PIPE, text=True, start_new_session=True
    )
    stack = ExitStack()
    stack.callback(started.wait, timeout=10)
    stack.callback(os.killpg, started.pid, signal.SIGKILL)
    stack.callback(started.stdout.close)
    assert started.stdout.readline() == "up\n"
    return stack


def checked(lab: Lab, name: str) -> dict[str, bool | None]:
    return {one["port"]: one["answers"] for one in cli(lab, "describe", "lb", name, "-o", "json").json["targets"]}


def shown(lab: Lab, title: str) -> dict[str, str]:
    """Return the states in a table of the web UI."""
    tables = Client(lab.central_sockets()).get("/v1/page")["tables"]
    return {row["name"]: row["state"] for table in tables if table["title"] == title for row in table["shown"]}


def cli_status(lab: Lab) -> dict[str, list[dict[str, str]]]:
    found: dict[str, list[dict[str, str]]] = ovenbird("status", "-o", "json", server=lab.central_sockets()[0]).json
    return found
