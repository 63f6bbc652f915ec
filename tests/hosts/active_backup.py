"""Three machines whose databases are active-backup: two hosts keep them, the third one has workloads."""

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
def create_cluster(release: str, packages: Packages, disks: Path, wires: Wires, *how: str) -> Iterator[Trio]:
    """Make one cluster of them by what an administrator types; the third one is the witness, unless a risk is accepted.

    `how`: further words of `ovenbird init`.
    """
    package = packages(release)
    made = Trio(release, package, disks, wires, packages_of(release))
    try:
        made.begin()
        first, *others = made.all
        words = ("--databases", "active-backup", "--address", ADDRESS, *how, "--uplink", f"ext={UPLINKS[first.name]}")
        first.do("ovenbird", "init", *words, timeout_s=240)
        if RISK[0] not in how:
            invited = first.do("ovenbird", "host", "add", "witness", "--witness").split()
            assert "is the witness of cluster" in others[-1].do(*invited, timeout_s=240)
        for machine in others:
            made.invite(machine)
        made.declare()
        yield made
    finally:
        made.remove()


def active(site: Trio) -> Machine:
    """Return the host whose databases are active, once there is one."""

    def found() -> str:
        there = [one for one in site.all[:2] if one.path("/run/ovenbird/databases-active").exists()]
        return there[0].name if len(there) == 1 else ""

    return site.machines[eventually_sync(found, within_s=60)]


def active_and_standby(site: Trio) -> tuple[Machine, Machine]:
    """Return the host that is active and the one that follows, once all is well."""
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
