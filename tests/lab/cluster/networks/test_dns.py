"""Internal DNS as seen by a workload's resolver: forward and reverse lookups, and external names."""

import os
import signal
import subprocess
from collections.abc import Iterator
from itertools import product

import pytest
from tests.lab.cluster.networks.dns_support import BLUE, dhcp_settings, found
from tests.lab.cluster.site import ADDRESS, OUTSIDE, RunningCluster
from tests.waiting import eventually_sync

pytestmark = pytest.mark.lab

FAR = "192.0.2.80"
UPSTREAM = f"""
import socket
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("{OUTSIDE}", 53))
print("up", flush=True)
while True:
    asked, client = server.recvfrom(600)
    end = asked.index(0, 12) + 5
    is_known = b"\\3www" in asked
    is_address = is_known and asked[end - 3] == 1
    header = asked[:2] + bytes((0x81, 0x80 if is_known else 0x83, 0, 1, 0, is_address, 0, 0, 0, 0))
    answer = bytes((0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4)) + socket.inet_aton("{FAR}")
    server.sendto(header + asked[12:end] + answer * is_address, client)
"""


@pytest.fixture(scope="module")
def named(whole: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with a domain on one of its networks, and an external DNS server."""
    argv = ["python3", "-c", UPSTREAM]
    server = whole.outside.popen(argv, stdout=subprocess.PIPE, text=True, start_new_session=True)
    assert server.stdout.readline() == "up\n"
    whole.apply(BLUE.format(f", domain: blue.example, dns: [{OUTSIDE}]"))
    yield whole
    whole.apply(BLUE.format(""))
    os.killpg(server.pid, signal.SIGKILL)
    server.wait(timeout=10)
    server.stdout.close()
    eventually_sync(lambda: not whole.nb("DNS", "records"), within_s=10)


@pytest.mark.ci
def test_dhcp_provides_the_domain_and_the_dns_servers(named: RunningCluster) -> None:
    wanted = f"search blue.example\nnameserver {OUTSIDE}\n"
    eventually_sync(lambda: dhcp_settings(named, "vm1") == wanted, within_s=10)


@pytest.mark.ci
def test_workloads_resolve_each_other_themselves_and_external_names(named: RunningCluster) -> None:
    for name, other in product(("vm1", "vm3"), repeat=2):
        both = {ADDRESS[other], f"{other}.blue.example"}
        eventually_sync(
            lambda name=name, other=other, both=both: both <= found(named, name, "ahosts", other), within_s=10
        )
        assert found(named, name, "hosts", ADDRESS[other]) == both
    assert FAR in found(named, "vm1", "ahosts", "www.example.org")


def test_dns_record_is_added_and_removed_with_its_port(named: RunningCluster) -> None:
    named.apply("{kind: Port, name: late, spec: {network: blue, address: 192.168.1.77}}")
    try:
        eventually_sync(lambda: "192.168.1.77" in found(named, "vm1", "ahosts", "late"), within_s=10)
    finally:
        named.delete(("Port", "late"))
    eventually_sync(lambda: not found(named, "vm1", "ahosts", "late"), within_s=10)
