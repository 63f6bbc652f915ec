"""Counts the connections that an active-active router moves to another gateway port when their client retransmits.

    scripts/test-kernel python -m tests.kernel.rehash

Only the emulated machine has a kernel that does this. A whole lab would take it very long, so this runs the compiled
rows on one chassis, which has both gateway ports. The exit status is 0 if the router that fails over by BFD keeps all
connections, and the one that ECMP spreads does not.
"""

import asyncio
import contextlib
import socket
import subprocess
import sys
import time
from pathlib import Path

from tests.lab.differential.wire import entered

from ovenbird.controller.reconcile.steps import add_steps
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.admission.admit import admit
from ovenbird.plan.northbound.diff import audit
from ovenbird.plan.northbound.view import NbIndex
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.rows import Placement

FAILOVERS, COUNT, UPSTREAM = ("controller", "bfd"), 40, ("172.16.0.254", 7100)
LOSS_S, ANSWER_S = 1.0, 4.0
PUBLIC = "{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}}\n"
ROUTER = """---
{kind: Router, name: NAME, spec: {external: {network: public}, gateways: {mode: active-active, failover: NAME}}}
---
{kind: Network, name: NAME, spec: {cidr: 192.168.1.0/24, router: NAME}}
---
{kind: Port, name: NAME, spec: {network: NAME, address: 192.168.1.11, mac: "52:54:00:00:00:0NUMBER"}}
"""
CHASSIS = """
/usr/share/openvswitch/scripts/ovs-ctl start --system-id=one
ovs-vsctl add-br br-ex -- add-br br-int -- set Open_vSwitch . external_ids:ovn-remote=unix:/run/ovn/ovnsb_db.sock \
    external_ids:ovn-encap-type=geneve external_ids:ovn-encap-ip=127.0.0.1 external_ids:ovn-bridge-mappings=ext:br-ex
/usr/share/ovn/scripts/ovn-ctl start_northd
/usr/share/ovn/scripts/ovn-ctl start_controller
"""
PLUG = """
ip netns add {name}; ip link add {name} up type veth peer name eth0 address 52:54:00:00:00:0{number} netns {name}
ip -n {name} link set eth0 up; ip -n {name} address add {address}/24 dev eth0
ovs-vsctl add-port {bridge} {name} -- set Interface {name} external_ids:iface-id={name}
"""


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True, timeout=120)


async def write_rows() -> None:
    routers = (ROUTER.replace("NAME", name).replace("NUMBER", str(at)) for at, name in enumerate(FAILOVERS))
    documents = parse_documents(PUBLIC + "".join(routers), "rehash")
    admission = admit(Inventory(), documents, physnets=frozenset({"ext"}), underlay_mtu=1500, revision=1)
    placement = Placement(routers={f"{name}_{number}": (("one", 100),) for name in FAILOVERS for number in (1, 2)})
    plan = audit(Inventory(change.new for change in admission.changes), CompileContext(placement=placement), NbIndex())
    add_steps(txn := Transaction(), plan.steps)
    async with Client("OVN_Northbound", ["unix:/run/ovn/ovnnb_db.sock"]) as client:
        await client.wait_connected(timeout_s=30)
        await client.transact(txn)


def survivors(workload: str, listener: socket.socket) -> int:
    """Open connections, lose their packets for a moment, and return the number that then deliver them."""
    with contextlib.ExitStack() as stack, entered(Path("/run/netns", workload)):
        clients, servers = [], []
        for _ in range(COUNT):
            clients.append(stack.enter_context(socket.create_connection(UPSTREAM, timeout=30)))
            servers.append(stack.enter_context(listener.accept()[0]))
        shell("ovs-ofctl add-flow br-ex priority=100,tcp,actions=drop; ovs-appctl revalidator/purge")
        for client in clients:
            client.send(b"?")
        time.sleep(LOSS_S)
        shell("ovs-ofctl del-flows br-ex tcp")
        deadline_s, delivered = time.monotonic() + ANSWER_S, 0
        for server in servers:
            server.settimeout(max(deadline_s - time.monotonic(), 0.001))
            with contextlib.suppress(OSError):
                delivered += server.recv(1) == b"?"
        return delivered


def main() -> int:
    if socket.gethostname() != "kernel":
        sys.exit("this changes the machine's Open vSwitch, so run it with scripts/test-kernel")
    shell(CHASSIS + PLUG.format(name="upstream", number=9, address=UPSTREAM[0], bridge="br-ex"))
    asyncio.run(write_rows())
    for number, name in enumerate(FAILOVERS):
        shell(PLUG.format(name=name, number=number, address="192.168.1.11", bridge="br-int"))
        shell(f"ip -n {name} route add default via 192.168.1.1; ip netns exec {name} ping -q -c2 -w30 {UPSTREAM[0]}")
    shell("ovs-appctl dpif/show-dp-features br-int | grep -i hash; ovs-ofctl -O OpenFlow15 dump-groups br-int")
    with entered(Path("/run/netns/upstream")):
        listener = socket.create_server(UPSTREAM)
    listener.settimeout(30)
    kept = {name: survivors(name, listener) for name in FAILOVERS}
    print(f"of {COUNT} connections, these survived a retransmission, by the router's failover: {kept}")  # noqa: T201
    return 0 if kept["controller"] < kept["bfd"] == COUNT else 1


if __name__ == "__main__":
    sys.exit(main())
