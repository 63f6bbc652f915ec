"""Three hosts convert their databases to active-backup and back, without losing rows or packets."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.hosts.pair import packages_of
from tests.hosts.trio import Trio
from tests.hosts.wires import OUTSIDE, UNDERLAY, Wires
from tests.waiting import eventually_sync

from ovenbird.host.chassis.southbound.source import COPY_LEFT, COPY_TAKEN, RELAY_SAVED
from ovenbird.model.cluster import JOIN_PORT

pytestmark = [pytest.mark.lab, pytest.mark.pacemaker, pytest.mark.timeout(3600)]

ADDRESS = f"{UNDERLAY}.100"
CHANGE_S = 600


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires) -> Iterator[Trio]:
    """Three central hosts with Raft, and workloads."""
    made = Trio("bookworm", package, disks, wires, packages_of("bookworm"))
    try:
        made.boot()
        made.create_cluster()
        made.declare()
        made.await_healthy()
        yield made
    finally:
        made.remove()


def content(site: Trio) -> list[str]:
    """Return the declared objects and the content of NB."""
    first, kinds = site.all[0], ("networks", "routers", "ports", "floatingips")
    declared = [first.do("ovenbird", "get", kind, "-o", "yaml") for kind in kinds]
    return [*declared, first.do("ovn-nbctl", "--no-leader-only", "show")]


def counted(site: Trio) -> set[tuple[int, int]]:
    """Return the distinct pairs of (members, members that are up) over all databases."""
    done = site.all[0].run("ovenbird", "host", "list", "-o", "json")
    databases = json.loads(done.stdout)["databases"] if done.ok else {}
    return {(one["counted"], one["living"]) for one in databases.values()}


@contextmanager
def without_corosync_key(site: Trio) -> Iterator[None]:
    """Keep the other hosts from the API of the first one, from which they fetch the key."""
    rule = f"ip daddr {site.all[0].address} tcp dport {JOIN_PORT} reject with tcp reset"
    for machine in site.all[1:]:
        machine.do("nft", f"table inet test {{ chain output {{ type filter hook output priority 0; {rule}; }}; }}")
    yield
    for machine in site.all[1:]:
        machine.do("nft", "delete table inet test")


def copies_of_sb(site: Trio) -> list[int]:
    journals = (gateway.do("journalctl", "--unit=ovenbird", "--no-pager") for gateway in site.all)
    return [journal.count(COPY_TAKEN) + journal.count(RELAY_SAVED) for journal in journals]


def test_databases_are_converted_to_active_backup_and_back(site: Trio) -> None:
    first, before = site.all[0], content(site)
    to_backups = ("ovenbird", "db", "convert", "active-backup", "--address", ADDRESS)
    with site.no_packet_loss(), site.no_packet_loss("vm2", OUTSIDE):
        with without_corosync_key(site):
            first.run("timeout", "-s", "INT", "20", *to_backups, timeout_s=60)  # interrupts it at an arbitrary step
            first.do("systemctl", "kill", "--kill-who=main", "--signal=KILL", "ovenbird")
            waits = "waiting for Corosync to start on h2 or h3"
            eventually_sync(lambda: waits in first.run("ovenbird", "status").stdout, within_s=300, every_s=2)
            for gateway in site.all:  # without a copy of SB, it could neither fail over nor keep its next hops
                assert COPY_LEFT in gateway.do("journalctl", "--unit=ovenbird", "--no-pager")
            first.do("ovn-nbctl", "--timeout=30", "set", "NB_Global", ".", "external_ids:test=written")
        first.do(*to_backups, timeout_s=CHANGE_S)  # joins the operation, which the restarted agent has resumed
    site.await_healthy()
    assert ADDRESS in first.do("ip", "-brief", "-4", "address")
    assert (content(site), counted(site)) == (before, {(3, 3)})

    copies = copies_of_sb(site)
    with site.no_packet_loss(), site.no_packet_loss("vm2", OUTSIDE):
        first.do("ovenbird", "db", "convert", "raft", timeout_s=CHANGE_S)
    assert all(now > earlier for now, earlier in zip(copies_of_sb(site), copies, strict=True))
    site.await_healthy()
    eventually_sync(lambda: counted(site) == {(3, 3)}, within_s=60)
    assert ADDRESS not in first.do("ip", "-brief", "-4", "address")
    assert content(site) == before
    assert not any(machine.run("systemctl", "is-active", "pacemaker").ok for machine in site.all)
