"""Two active-backup hosts without a witness, behind HAProxy, that fence each other through their BMCs.

HAProxy uses the configuration from the manual, and finds the active host because the standby does not listen. With
fencing, a host never takes over while the other one may be running.
"""

import re
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts.active_backup import ADDRESS, RISK, active, active_and_standby, create_cluster, remove_and_reinstall
from tests.hosts.bmc import PASSWORD, Bmc, fencing_command, simulated_bmcs
from tests.hosts.machine import Machine
from tests.hosts.trio import Trio
from tests.hosts.wires import UNDERLAY, Wires
from tests.hosts.write_monitor import monitor_writes
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Database

pytestmark = [pytest.mark.lab, pytest.mark.pacemaker, pytest.mark.timeout(3600)]


@dataclass(frozen=True)
class Balanced:
    """A client that writes through the load balancer, using a host's network namespace and keys."""

    host: Machine
    name: str = "through the balancer"
    address: str = ADDRESS
    nb_port: int = 6651

    def path(self, path: str) -> Path:
        return self.host.path(path)

    def local_addresses(self) -> set[str]:
        return set()


@pytest.fixture(scope="module")
def balancer(wires: Wires, disks: Path) -> Iterator[subprocess.Popen[bytes]]:
    """HAProxy on the upstream host, with the configuration from the manual."""
    manual = (CHECKOUT / "docs" / "how-to" / "two-hosts.md").read_text()
    found = re.search(r"```haproxy\n(.*?)```", manual, re.S)
    assert found is not None
    file = disks / "haproxy.cfg"
    file.write_text(found[1].replace("10.0.0.", f"{UNDERLAY}."))
    wires.add_underlay_address(ADDRESS)
    running = wires.start_outside(disks / "haproxy.log", "haproxy", "-db", "-f", str(file))
    yield running
    running.terminate()
    running.wait(timeout=20)


@pytest.fixture(scope="module")
def site(balancer: object, package: Path, disks: Path, wires: Wires, pytestconfig: pytest.Config) -> Iterator[Trio]:
    """The machines. `balancer` must be running before they connect."""
    release = pytestconfig.getoption("--release")
    with create_cluster(release, package, disks, wires, "--load-balancer", *RISK) as made:
        made.all[0].do("ovenbird", "client", "add", "balancer", "--from", f"{UNDERLAY}.96/27", timeout_s=60)
        yield made


@pytest.fixture(scope="module")
def cards(site: Trio, disks: Path, wires: Wires) -> Iterator[Mapping[str, Bmc]]:
    """The BMCs of both hosts. Fencing stays configured from the first test that uses this fixture."""
    with simulated_bmcs(site, disks, wires) as made:
        yield made


@pytest.mark.before("cards")
def test_only_the_active_host_listens(site: Trio) -> None:
    here, there = active_and_standby(site)
    for database in Database:
        assert here.listens(database.client_port)
        assert not there.listens(database.client_port)
    assert not any(ADDRESS in machine.local_addresses() for machine in site.all)


@pytest.mark.before("cards")
def test_writes_resume_through_the_load_balancer_after_a_failover(site: Trio) -> None:
    here, there = active_and_standby(site)
    client = Balanced(there)
    with (
        monitor_writes([here, there], ADDRESS) as seen,
        monitor_writes([client], ADDRESS) as balanced,
        site.no_packet_loss(site.workload_on(there)),
    ):
        eventually_sync(lambda: seen.taken and balanced.taken, within_s=20)
        here.pull_the_plug()
        eventually_sync(lambda: active(site) is there, within_s=60)
        count = len(balanced.taken)
        eventually_sync(lambda: len(balanced.taken) > count + 50, within_s=60)
        here.boot()
        assert active_and_standby(site) == (there, here)
    print(f"failover: no writes through the load balancer for {balanced.longest_wait_s():.1f} s")  # noqa: T201 - `pytest -rP` shows it
    assert not seen.overlaps()
    assert not here.listens(Database.NB.client_port)


@pytest.mark.before("cards")
def test_writes_resume_through_the_load_balancer_after_a_switchover(site: Trio) -> None:
    here, there = active_and_standby(site)
    with monitor_writes([Balanced(site.all[2])], ADDRESS) as balanced:
        eventually_sync(lambda: balanced.taken, within_s=20)
        there.do("ovenbird", "db", "move-leader", here.name, timeout_s=60)
        count = len(balanced.taken)
        eventually_sync(lambda: len(balanced.taken) > count + 50, within_s=60)
    print(f"switchover: no writes through the load balancer for {balanced.longest_wait_s():.1f} s")  # noqa: T201
    assert active_and_standby(site) == (there, here)


@pytest.mark.usefixtures("cards")
@pytest.mark.parametrize("role", ["active", "standby"])
def test_removal_of_the_package_fences_no_host(site: Trio, role: str) -> None:
    remove_and_reinstall(site, role)


@pytest.mark.usefixtures("cards")
def test_password_of_a_bmc_is_in_no_bundle_log_or_event(site: Trio) -> None:
    for host in active_and_standby(site):
        host.do("ovenbird", "bundle", "/root/bundle.tar.gz", timeout_s=180)
        readers = "tar -xOf /root/bundle.tar.gz; journalctl; cat /var/log/ovenbird/*.log; ovenbird events -o json"
        text = host.do("sh", "-c", f"({readers}) | tr -cd '[:print:]\\n'", timeout_s=120)
        assert "ovenbird-fence-" in text
        assert PASSWORD not in text


def freeze(machine: Machine) -> None:
    machine.freeze()


def partition(machine: Machine) -> None:
    machine.unplug()


@pytest.mark.parametrize("breaks", [freeze, partition])
def test_active_host_is_fenced_before_the_standby_is_promoted(
    site: Trio, cards: Mapping[str, Bmc], breaks: Callable[[Machine], None]
) -> None:
    here, there = active_and_standby(site)
    card, count = cards[here.name], len(cards[here.name].switched_off_s)
    with monitor_writes([here, there], ADDRESS) as seen:
        eventually_sync(lambda: seen.taken, within_s=20)
        began_s = time.monotonic()
        breaks(here)
        eventually_sync(lambda: any(name == there.name for _, name in seen.taken), within_s=60)
        taken_s = next(at_s for at_s, name in seen.taken if name == there.name)
        assert len(card.switched_off_s) == count + 1
        off_s = card.switched_off_s[-1]
        eventually_sync(lambda: not here.is_off, within_s=60)  # Pacemaker powers it on again
        here.await_up()
        assert active_and_standby(site) == (there, here)
    print(f"{breaks.__name__}: fenced after {off_s - began_s:.1f} s, writes resumed after {taken_s - began_s:.1f} s")  # noqa: T201
    assert off_s < taken_s
    assert not seen.overlaps()
    assert not seen.vip_without_databases


def test_standby_is_not_promoted_if_fencing_fails(site: Trio, cards: Mapping[str, Bmc]) -> None:
    here, there = active_and_standby(site)
    card = cards[here.name]
    card.unplug()
    here.unplug()  # it keeps running, but the standby cannot know that
    try:
        output = eventually_sync(
            lambda: status_containing(there, f"fencing {here.name} failed"), within_s=120, every_s=1
        )
        print(output)  # noqa: T201
        assert f"stonith_admin --confirm {here.name}" in output
        assert not there.path("/run/ovenbird/databases-active").exists()
    finally:
        here.pull_the_plug()
    there.do("stonith_admin", "--confirm", here.name)
    eventually_sync(lambda: there.path("/run/ovenbird/databases-active").exists(), within_s=60)
    card.plug_in()
    here.boot()
    assert active_and_standby(site) == (there, here)


def test_unresponsive_bmc_is_reported_before_it_is_needed(site: Trio, cards: Mapping[str, Bmc]) -> None:
    here, there = active_and_standby(site)
    cards[here.name].unplug()
    refused = there.run(*fencing_command(here, cards[here.name]), timeout_s=120)
    assert refused.status == 5
    assert "nothing was changed" in refused.stderr
    eventually_sync(
        lambda: status_containing(there, f"fencing is unavailable (ovenbird-fence-{here.name}"), within_s=180, every_s=1
    )
    cards[here.name].plug_in()
    site.await_healthy()


def status_containing(machine: Machine, text: str) -> str:
    """Return the output of `ovenbird status` on a machine if it contains the text, otherwise ""."""
    output = machine.run("ovenbird", "status").stdout
    return output if text in output else ""
