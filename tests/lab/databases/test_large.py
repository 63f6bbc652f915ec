"""The life cycle of a large SB. It prints the table of docs/reference/sizing.md, which has `OVENBIRD_SB_MB=300`."""

import hashlib
import json
import os
import re
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import pytest
from tests.lab.guest_events import shell
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import snapshot
from ovenbird_lab.lab.faults.database_file import raft_status
from ovenbird_lab.lab.node import start_agent

pytestmark = [
    *(pytest.mark.lab, pytest.mark.quiet, pytest.mark.destructive, pytest.mark.timeout(7200)),
    pytest.mark.topology(Topology.sized(central=3, gateways=0, computes=0, agents=False)),
]

SIZE_MB, ROW_BYTES = int(os.environ.get("OVENBIRD_SB_MB", "100")), 365
SB, BACKUP, PROBE_MS = "/var/lib/ovn/ovnsb_db.db", "/var/lib/backup.tar.gz", 180_000
LONG_S = 1200
ADOPT = ("init", "--adopt", "--address", "10.99.0.1")
RECOVER = ("db", "recover", "--without", "c2", "--without", "c3")


def start_by_hand(node, rows):
    """Start an OVN whose SB has rows of the size of logical flows, in a table that ovn-northd does not clear."""
    shell(node, f"mkdir -p /var/lib/ovn; ovsdb-tool create {SB} /usr/share/ovn/ovn-sb.ovsschema")
    with node.path(SB).open("ab") as file:
        for first in range(0, rows, 10_000):
            events = {str(uuid4()): event(number + 1) for number in range(first, min(rows, first + 10_000))}
            data = json.dumps({"Controller_Event": events}, separators=",:").encode() + b"\n"
            file.write(b"OVSDB JSON %d %s\n%s" % (len(data), hashlib.sha1(data).hexdigest().encode(), data))
    node.run(["/usr/share/ovn/scripts/ovn-ctl", "start_ovsdb"], timeout_s=LONG_S).checked()
    settings = (
        f"ovn-nbctl ls-add kept -- lsp-add kept p -- --inactivity-probe={PROBE_MS} set-connection ptcp:1:127.0.0.1"
    )
    shell(node, settings)


def event(number):
    return {"seq_num": number, "event_type": "empty_lb_backends", "event_info": ["map", [["a", f"{number:0245}"]]]}


def ovenbird(node, *words):
    return node.run(["ovenbird", *words], timeout_s=LONG_S)


def succeed(node, *words):
    done = ovenbird(node, *words)
    assert done.ok, done.stderr


def await_serving(node, rows, members):
    """Wait until a member serves the last row."""
    select = {"op": "select", "table": "Controller_Event", "where": [["seq_num", "==", rows]]}
    query = ["ovsdb-client", "-t", "20", "query", "unix:/run/ovn/ovnsb_db.sock", json.dumps(["OVN_Southbound", select])]

    def serves():
        statuses = [raft_status(node, name) for name in ("ovenbird", "nb", "sb")]
        assert all(one and one.is_serving and len(one.members) == members for one in statuses), statuses
        return "seq_num" in node.run(query).stdout

    eventually_sync(serves, within_s=LONG_S / 3, every_s=2)


def join(lab, name):
    def has_joined():
        added = ovenbird(lab.node("c1"), "host", "add", name, "--roles", "central")
        assert added.ok, added
        done = ovenbird(lab.node(name), *added.stdout.split()[1:], "--address", lab.node(name).address)
        assert done.ok, done
        return True

    eventually_sync(has_joined, within_s=60, every_s=5)
    start_agent(lab.node(name))


@contextmanager
def measured(lab, what):
    """Print the time of a step, and the peak memory of the host that needed the most."""

    def resident_mb(process):
        with suppress(OSError):
            return int(Path(f"/proc/{process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6
        return 0

    def sample():
        while not done.wait(1):
            seen_mb.extend(sum(map(resident_mb, node.processes())) for node in lab.nodes.values())

    began_s, seen_mb, done = time.monotonic(), [0], threading.Event()
    threading.Thread(target=sample, daemon=True).start()
    try:
        yield
    finally:
        done.set()
    print(f"| {what} | {time.monotonic() - began_s:.0f} s | {max(seen_mb) / 1000:.1f} GB |", flush=True)  # noqa: T201


@contextmanager
def without_create_cluster(node):
    """Have that command fail, as if the kernel had killed it for lack of memory."""
    script = '#!/bin/sh\ncase "$*" in *create-cluster*) kill -9 $$ ;; esac\nexec /var/log/tool "$@"\n'
    node.path("/var/log/failing").write_text(script)
    shell(node, "cd /var/log; cp /usr/bin/ovsdb-tool tool; chmod +x failing; mount --bind failing /usr/bin/ovsdb-tool")
    yield
    shell(node, "umount --lazy /usr/bin/ovsdb-tool")


def test_adoption_and_recovery_stop_nothing_if_they_cannot_build_their_files(lab):
    first = lab.node("c1")
    start_by_hand(first, 1)
    server = first.daemon("sb")
    with without_create_cluster(first):
        assert "still running" in ovenbird(first, *ADOPT).stderr
    assert server.is_alive
    succeed(first, *ADOPT)
    start_agent(first)
    await_serving(first, 1, 1)
    listeners = ["ovsdb-client", "dump", "unix:/run/ovn/ovnsb_db.sock", "Listening", "Remote", "inactivity_probe"]
    eventually_sync(lambda: set(re.findall(r"\d+", first.run(listeners).stdout)) == {str(PROBE_MS)}, within_s=20)

    join(lab, "c2")
    await_serving(lab.node("c2"), 1, 2)
    lab.power_off("c2")
    eventually_sync(lambda: not any(s and s.is_serving for s in [raft_status(first, "sb")]), within_s=20)
    cid = eventually_sync(lambda: raft_status(first, "sb"), within_s=20).cid
    with without_create_cluster(first):
        assert "the old one is unchanged" in ovenbird(first, *RECOVER[:4]).stderr
        eventually_sync(lambda: first.path("/run/ovn/ovnsb_db.not-recovered").exists(), within_s=10)
    assert eventually_sync(lambda: raft_status(first, "sb"), within_s=20).cid == cid
    succeed(first, *RECOVER[:4])
    await_serving(first, 1, 1)


def test_large_southbound_is_adopted_replicated_backed_up_and_recovered(lab):
    (first, second, third), rows = lab.nodes.values(), SIZE_MB * 10**6 // ROW_BYTES
    start_by_hand(first, rows)
    assert first.path(SB).stat().st_size >= SIZE_MB * 10**6
    with measured(lab, "`init --adopt`, while the existing OVN runs"):
        succeed(first, *ADOPT)
    with measured(lab, "Then, until the new SB serves"):
        start_agent(first)
        await_serving(first, rows, 1)
    with measured(lab, "`backup create`"):
        succeed(first, "backup", "create", BACKUP)
    with measured(lab, "Two more members join"):
        for count, node in enumerate((second, third), 2):
            join(lab, node.name)
            await_serving(node, rows, count)
    with measured(lab, "A member's host reboots"):
        lab.power_off("c2")
        lab.power_on("c2")
        start_agent(second)
        await_serving(second, rows, 3)
    with measured(lab, "A member's disk is replaced"):
        snapshot.erase(lab, "c3")
        lab.power_on("c3")
        join(lab, "c3")
        await_serving(third, rows, 3)
    for name in ("c2", "c3"):
        lab.power_off(name)
    with measured(lab, "`db recover`, from the loss of the other two hosts"):
        succeed(first, *RECOVER)
        await_serving(first, rows, 1)
    for node in lab.nodes.values():
        assert not re.findall(r".*(?:hung_|start_failed|join_retried).*", node.logs()["agent"].read_text())

    backup = first.path(BACKUP).read_bytes()
    snapshot.erase(lab, "c1")
    lab.power_on("c1")
    first.path(BACKUP).write_bytes(backup)
    succeed(first, "init", "--roles", "central", "--address", first.address)
    start_agent(first)
    succeed(first, "wait", "--for", "healthy")
    with measured(lab, "`backup restore` into a new cluster"):
        succeed(first, "backup", "restore", BACKUP)
    assert "(p)" in shell(first, "ovn-nbctl lsp-list kept")
