"""A cluster of three machines with active-backup databases: two central hosts, and one that is not central."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.hosts.debs import Packages
from tests.hosts.machine import Machine
from tests.hosts.pair import packages_of
from tests.hosts.trio import UPLINKS, Trio
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

ADDRESS = f"{UNDERLAY}.100"
RISK = ("--accept-risk", "two-actives")


@contextmanager
def create_cluster(release: str, packages: Packages, disks: Path, wires: Wires, *init_options: str) -> Iterator[Trio]:
    """Create the cluster with the CLI. The third machine is the witness, unless the risk of split brain is accepted.

    `init_options` are further arguments for `ovenbird init`.
    """
    package = packages(release)
    made = Trio(release, package, disks, wires, packages_of(release))
    try:
        made.boot()
        first, *others = made.all
        words = (
            "--databases",
            "active-backup",
            "--address",
            ADDRESS,
            *init_options,
            "--uplink",
            f"ext={UPLINKS[first.name]}",
        )
        first.do("ovenbird", "init", *words, timeout_s=240)
        if RISK[0] not in init_options:
            command = first.do("ovenbird", "host", "add", "witness", "--witness").split()
            assert "is the witness of cluster" in others[-1].do(*command, timeout_s=240)
        for machine in others:
            made.join(machine)
        made.declare()
        yield made
    finally:
        made.remove()


def active(site: Trio) -> Machine:
    """Wait until exactly one host has active databases, and return it."""

    def found() -> str:
        there = [one for one in site.all[:2] if one.path("/run/ovenbird/databases-active").exists()]
        return there[0].name if len(there) == 1 else ""

    return site.machines[eventually_sync(found, within_s=60)]


def active_and_standby(site: Trio) -> tuple[Machine, Machine]:
    """Wait until the cluster is healthy, and return the active host and the standby."""
    site.await_healthy()
    here = active(site)
    return here, next(one for one in site.all[:2] if one is not here)


def change(name: str) -> tuple[str, ...]:
    """Return a command that declares a network."""
    return (
        "sh",
        "-c",
        f"printf 'kind: Network\\nname: {name}\\nspec: {{cidr: 192.168.77.0/24}}\\n' | ovenbird apply -f -",
    )
