"""What `test_package_upgrade.py` shares with other tests."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.hosts.debs import of_commit
from tests.hosts.images import root_with_file
from tests.hosts.trio import Trio
from tests.hosts.wires import OUTSIDE, Wires
from tests.releases import LAST_RELEASE

FLOWS = {"vm1": "192.168.2.13", "vm2": OUTSIDE, "vm3": "192.168.1.11"}


@contextmanager
def earlier_cluster(release: str, newer: Path, disks: Path, wires: Wires) -> Iterator[Trio]:
    """Run a healthy cluster of the last release's package, with the newer package on its disks."""
    trio = Trio(release, newer, disks, wires, root=root_with_file(release, of_commit(LAST_RELEASE, release)))
    try:
        trio.boot()
        trio.create_cluster()
        trio.declare()
        trio.await_healthy()
        yield trio
    finally:
        trio.remove()


@contextmanager
def undisturbed(trio: Trio) -> Iterator[None]:
    """Check that no packet is lost and no daemon restarts meanwhile."""
    before = [trio.daemons(machine) for machine in trio.all]
    with ExitStack() as stack:
        for workload, address in FLOWS.items():
            stack.enter_context(trio.no_packet_loss(workload, address))
        yield
    assert [trio.daemons(machine) for machine in trio.all] == before
