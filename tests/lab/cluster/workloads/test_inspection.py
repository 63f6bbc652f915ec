"""A user sees a workload's traffic, drops and packets from a machine that is neither its host nor a central host."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import takewhile

import pytest
from tests.lab.cluster.site import ADDRESS, FULL, RunningCluster, ping
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

CLOSED = """
{kind: SecurityGroup, name: closed, spec: {log_dropped: true}}
---
{kind: Port, name: closed, spec: {network: blue, address: 192.168.1.77, security_groups: closed}}
"""


@pytest.fixture
def desk(site: RunningCluster):
    """Return a function that runs a shell script on a gateway, with the token of a user."""
    roles = ("read", "operate")
    tokens = {role: site.api.post("/v1/access", {"name": role, "role": role})["token"] for role in roles}

    def run(script: str, role: str = "operate"):
        words = ["env", "-u", "OVENBIRD_LAB", f"OVENBIRD_TOKEN={tokens[role]}", "bash", "-o", "pipefail", "-c", script]
        return site.lab.node("g1").run(words, timeout_s=60)

    yield run
    for role in roles:
        site.api.delete(f"/v1/access/{role}")


@contextmanager
def flooding(site: RunningCluster):
    """Send traffic until the block ends. A capture with a size limit needs it, however late it starts."""
    words, ended = ["ping", "-q", "-i", "0.005", "-s", "1300", "-w", "2", ADDRESS["vm2"]], threading.Event()

    def flood():
        for _ in takewhile(lambda _: not ended.is_set(), range(90)):
            site.workload("vm1").run(words, timeout_s=60)

    with ThreadPoolExecutor() as pool:
        sending = pool.submit(flood)
        try:
            yield
        finally:
            ended.set()
        sending.result()


def captures_running(site: RunningCluster) -> bool:
    return site.lab.node("n1").run(["pgrep", "-f", "^tcpdump .*immediate-mode"], timeout_s=10).ok


@pytest.mark.ci
def test_capture_is_filtered_limited_audited_and_readable_by_tcpdump(site: RunningCluster, desk):
    with flooding(site):
        top = json.loads(desk("ovenbird port top --limit 2 -o json", "read").stdout)["ports"]
        done = desk("ovenbird port capture vm1 'icmp[icmptype] == icmp-echo' --duration 1 | tcpdump -n -r -")
        limited = desk("ovenbird port capture vm1 --size 1 -w /tmp/one.pcap; stat -c %s /tmp/one.pcap")
    assert {one["port"] for one in top} == {"vm1", "vm2"}
    assert all(one["sent_bit_s"] > 100_000 for one in top)
    assert (done.ok, "echo request" in done.stdout, "echo reply" in done.stdout) == (True, True, False), done
    assert 2**20 - 1400 < int(limited.stdout) <= 2**20, limited
    assert desk("tcpdump -r /tmp/one.pcap -w /dev/null").ok, "the file ends inside a packet"
    events = [(one["by"], one["text"]) for one in site.api.get("/v1/events")["events"]]
    assert ("operate", "captured the packets of Port/vm1 on n1") in events


def test_interrupted_capture_leaves_nothing_running(site: RunningCluster, desk):
    with ThreadPoolExecutor() as pool:
        pool.submit(desk, "timeout -s KILL 6 ovenbird port capture vm1 -w /tmp/two.pcap")
        eventually_sync(lambda: captures_running(site), within_s=6)
    eventually_sync(lambda: not captures_running(site), within_s=3)


def test_each_mistake_in_a_capture_is_one_error_and_keeps_the_file(desk):
    for words, role, status, message in (
        ("vm1", "read", 3, "read-only"),
        ("vm1 tcp prot 80", "operate", 2, "syntax error"),
        ("vm1 -- -w /tmp/x", "operate", 2, "syntax error"),
        ("wm1", "operate", 2, "did you mean"),
    ):
        done = desk(
            f"echo kept > /tmp/kept; trap 'cat /tmp/kept' EXIT; ovenbird port capture -w /tmp/kept {words}", role
        )
        assert (done.status, message in done.stderr, done.stdout) == (status, True, "kept\n"), done


def test_drops_have_names_and_the_counters_are_in_describe_and_the_metrics(site: RunningCluster, desk):
    site.apply(CLOSED)
    site.api.post("/v1/attachments", {"port": "closed", "node": "n2", "spec": {"address": "static"}})
    try:

        def is_logged() -> bool:
            assert not ping(site.workload("vm1"), "192.168.1.77")
            return "closed in dropped icmp Port/vm1 Port/closed" in " ".join(
                desk("ovenbird port drops closed", "read").stdout.split()
            )

        eventually_sync(is_logged, within_s=20)
        assert "logged no drop" in desk("ovenbird port drops vm1").stdout
    finally:
        site.api.post("/v1/delete", {"documents": [{"text": CLOSED}], "detach": True})
    sent = json.loads(desk("ovenbird describe port vm1 -o json").stdout)["traffic"]["sent_packets"]
    metrics = site.lab.node("n1").run(["env", "-u", "OVENBIRD_LAB", "ovenbird", "metrics"], timeout_s=60).stdout
    prefix = 'ovenbird_port_packets_total{direction="sent",host="n1",port="vm1"} '
    (exported,) = (float(line.removeprefix(prefix)) for line in metrics.splitlines() if line.startswith(prefix))
    assert 0 < sent <= exported < sent + 100
