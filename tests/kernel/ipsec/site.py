"""Operates and observes the encrypted tunnels of the connections drill's lab."""

import asyncio
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from tests.lab.cluster.site import Capture
from tests.waiting import eventually_sync

from ovenbird.host.ipsec import vici
from ovenbird.plan.ipsec.xfrm import KernelSa, read_sas
from ovenbird_lab.drill.connections.site import COMPUTE, GATEWAYS, ROUTER_ADDRESS, UPSTREAM, Site, wait_until
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.drill.run.cluster_settings import configure
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.wiring import in_network_of

CHASSIS = (*GATEWAYS, COMPUTE)
UNDERLAY_MTU = 1463
MARKER = b"WORKLOAD-SECRET!"


def set_cluster(site: Site, **fields: object) -> None:
    (cluster,) = site.api.get("/v1/objects", query={"kind": "Cluster"})["objects"]
    site.apply(document("Cluster", cluster["name"], cluster["spec"] | fields))


def make_room(site: Site, underlay_mtu: int = UNDERLAY_MTU) -> None:
    """Change `underlay_mtu`, which restarts the agents."""
    configure(site.lab, underlay_mtu=underlay_mtu)
    wait_until("the cluster is healthy", lambda: site.api.get("/v1/status")["verdict"] == "healthy")


def switch(site: Site, verb: str, **options: bool) -> dict:
    return site.api.post(f"/v1/ipsec/{verb}", options, timeout_s=120)


def ip(node: Node, words: str) -> str:
    return in_network_of(node.require_init(), ["ip", *words.split()]).checked().stdout


def sas(node: Node) -> frozenset[KernelSa]:
    return read_sas(ip(node, "xfrm state list nokeys"))


def charon_pids(node: Node) -> list[int]:
    return [process.pid for process in node.processes() if process.command == "charon-systemd"]


def ask_charon(node: Node, command: str, **message: object) -> dict:
    return asyncio.run(vici.request(str(node.path("/run/ovenbird/charon.vici")), command, message))[-1]


@contextmanager
def dropping(node: Node, *matches: str, verdict: str = "drop") -> Iterator[None]:
    """Drop incoming packets, as a firewall would."""
    rules = "".join(f"{match} {verdict}; " for match in matches)
    node.run(["nft", f"table inet block {{ chain in {{ type filter hook input priority 0; {rules}}}; }}"]).checked()
    try:
        yield
    finally:
        node.run(["nft", "delete table inet block"]).checked()


class Underlay(Capture):
    """Records all frames of the underlay. Afterwards, `markers` counts how often a workload's data was readable."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab.fabric, "underlay", ["-U", "-w", "-"])

    def __exit__(self, *error: object) -> None:
        recorded = self._packets.read_bytes()
        super().__exit__(*error)
        assert recorded, "nothing was captured"
        self.markers = recorded.count(MARKER)


@contextmanager
def sending_markers(site: Site) -> Iterator[None]:
    """Ping a workload from outside, with the marker as the payload. The workload need not be running."""
    address = site.api.get("/v1/objects/Port/vm1")["assigned"]["address"]
    site.lab.outside.run(["ip", "route", "replace", address, "via", ROUTER_ADDRESS]).checked()
    argv = ["ping", "-q", "-i0.05", "-c20000", "-s80", f"-p{MARKER.hex()}", address]
    sender = site.lab.outside.popen(argv, stdout=subprocess.DEVNULL, start_new_session=True)
    try:
        yield
    finally:
        os.killpg(sender.pid, signal.SIGKILL)
        sender.wait()


class Pings:
    """Pings from a workload through the tunnel and the gateway. `gap_s` is the longest silence that lost one."""

    def __init__(self, site: Site) -> None:
        self._workload = site.lab.node(COMPUTE).workload("vm1")
        self._file = tempfile.NamedTemporaryFile()  # noqa: SIM115

    def __enter__(self) -> Pings:
        argv = ["stdbuf", "-oL", "ping", "-nD", "-i0.03", "-c30000", f"-p{MARKER.hex()}", UPSTREAM]
        self._process = self._workload.popen(argv, stdout=self._file, stderr=subprocess.STDOUT, start_new_session=True)
        self.await_replies()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        try:
            if error is None:
                self.await_replies()
            gaps_s = (end_s - at_s for (at, at_s), (end, end_s) in pairwise(self._replies()) if end > at + 1)
            self.gap_s = max(gaps_s, default=0.0)
        finally:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            self._file.close()

    def await_replies(self) -> None:
        enough = len(self._replies()) + 30
        eventually_sync(lambda: len(self._replies()) > enough, within_s=40, every_s=0.5)

    def _replies(self) -> list[tuple[int, float]]:
        replies = re.findall(r"\[([\d.]+)\] 64 bytes .* icmp_seq=(\d+) ", Path(self._file.name).read_text())
        return sorted((int(number), float(at_s)) for at_s, number in replies)
