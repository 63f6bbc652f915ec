"""A cluster of three machines with active-backup databases: two central hosts, and one that is not central."""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.hosts.machine import Machine
from tests.hosts.pair import packages_of
from tests.hosts.trio import UPLINKS, Trio
from tests.hosts.wires import OUTSIDE, UNDERLAY, Wires
from tests.waiting import eventually_sync

ADDRESS = f"{UNDERLAY}.100"
RISK = ("--accept-risk", "split-brain")


@contextmanager
def create_cluster(release: str, package: Path, disks: Path, wires: Wires, *init_options: str) -> Iterator[Trio]:
    """Create the cluster with the CLI. The third machine is the witness, unless the risk of split brain is accepted.

    `init_options` are further arguments for `ovenbird init`.
    """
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


@contextmanager
def writing(machine: Machine, prefix: str) -> Iterator[Callable[[], int]]:
    """Declare ports through a machine, and check afterwards that all acknowledged ones exist. Provides their count."""
    loop = f"""
for n in $(seq 5000); do
    [ ! -e /run/enough ] || break
    echo "{{kind: Port, name: {prefix}$n, spec: {{network: {prefix}}}}}" | ovenbird apply -f - &&
        echo {prefix}$n >> /run/acked
    sleep 0.2
done
touch /run/written"""
    network = f"echo '{{kind: Network, name: {prefix}, spec: {{cidr: 10.77.0.0/16}}}}' | ovenbird apply -f -"
    machine.do("sh", "-c", f"rm -f /run/enough /run/written; : > /run/acked; {network}; ({loop}) > /dev/null 2>&1 &")
    try:
        yield lambda: len(machine.read("/run/acked").split())
    finally:
        machine.do("touch", "/run/enough")
    eventually_sync(machine.path("/run/written").exists, within_s=30)
    ports = json.loads(machine.do("ovenbird", "get", "ports", "-o", "json"))["objects"]
    assert set(machine.read("/run/acked").split()) <= {port["name"] for port in ports}


def await_more(count: Callable[[], int]) -> None:
    before = count()
    eventually_sync(lambda: count() > before + 2, within_s=30)


def remove_and_reinstall(site: Trio, role: str) -> None:
    """Remove the package from the active host or the standby, and install it again, under writes and traffic."""
    here, there = active_and_standby(site)
    machine, other = (here, there) if role == "active" else (there, here)
    boot = machine.do("systemctl", "show", "--property=UserspaceTimestampMonotonic")
    with writing(other, f"removed-{role}") as count, site.no_packet_loss(site.workload_on(machine), OUTSIDE):
        await_more(count)
        machine.do("apt-get", "remove", "--yes", "ovenbird", timeout_s=300)
        assert active(site) is other
        await_more(count)
        refused = other.run("apt-get", "remove", "--yes", "ovenbird", timeout_s=300)
        assert (refused.ok, "no standby can take them over" in refused.stdout) == (False, True)
        await_more(count)
        assert "Failed" not in other.do("crm_mon", "--one-shot")
        site.install(machine)
        assert active_and_standby(site) == (other, machine)
    assert machine.do("systemctl", "show", "--property=UserspaceTimestampMonotonic") == boot, "it was fenced"
    assert "no unacknowledged losses" in other.do("sh", "-c", "ovenbird db lost 2>&1")
