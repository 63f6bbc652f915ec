"""Measures the write downtime when the active host of two loses power, compared with OVN's own resource agent."""

import json
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts import stock
from tests.hosts.active_backup import ADDRESS, RISK, active_and_standby, create_cluster
from tests.hosts.bmc import simulated_bmcs
from tests.hosts.machine import Machine
from tests.hosts.stock import Stock
from tests.hosts.trio import Trio
from tests.hosts.wires import Wires
from tests.hosts.write_monitor import await_change, monitor_writes
from tests.waiting import eventually_sync

from ovenbird.plan.pacemaker.corosync import TOKEN_MS
from ovenbird_lab.drill.benchmarks.failover import FILE, MARGIN_S
from ovenbird_lab.drill.report.environment import machine as this_machine

pytestmark = [pytest.mark.lab, pytest.mark.pacemaker, pytest.mark.quiet, pytest.mark.timeout(3600)]

REPORT = CHECKOUT / "reports/failover"
TOKEN_S = TOKEN_MS / 1000
BOTH = "witness and IPMI fencing"
CONSENSUS_S = 1.2 * TOKEN_S
"""With a witness, Corosync waits this long before fencing, so the published goal is missed by up to this time."""
LEASE_EXPIRY_S = 7.0
"""A standby that has lost contact with the active host waits this long; see docs/adr/0025-pacemaker.md."""


@pytest.fixture
def site(package: Path, tmp_path: Path, wires: Wires) -> Iterator[Trio]:
    """Two hosts, initially without a witness and without fencing."""
    with create_cluster("bookworm", package, tmp_path, wires, *RISK) as made:
        yield made


@pytest.fixture
def others(disks: Path, wires: Wires) -> Iterator[Stock]:
    """Two hosts with OVN's own resource agent."""
    made = Stock("bookworm", disks / "stock", wires)
    try:
        yield made
    finally:
        made.remove()


@pytest.fixture
def count(pytestconfig: pytest.Config) -> int:
    """The number of failovers to measure."""
    return int(pytestconfig.getoption("--failovers"))


def test_without_witness_or_fencing(site: Trio, others: Stock, count: int) -> None:
    ours, stocks = [], []
    for _ in range(count):
        ours.append(lose_power(lambda: active_and_standby(site), ADDRESS))
        stocks.append(lose_power(others.both, stock.ADDRESS, is_encrypted=False))
        record("no witness or fencing", 0.0, ours, stocks)
    check(ours, 0.0)


def test_planned_move(site: Trio, count: int) -> None:
    waited_s = [move(*active_and_standby(site)) for _ in range(2 * count)]
    print(f"switchover: no writes for {', '.join(f'{each:.2f}' for each in sorted(waited_s))} s")  # noqa: T201


def move(here: Machine, there: Machine) -> float:
    """Switch the databases over, and return the time in which neither host accepted writes."""
    with monitor_writes([here, there], ADDRESS) as seen:
        eventually_sync(lambda: seen.taken, within_s=20)
        there.do("ovenbird", "db", "move-leader", here.name)
        eventually_sync(lambda: len(seen.write_periods()) > 1, within_s=20)
    assert [name for name, _, _ in seen.write_periods()] == [here.name, there.name]
    assert not seen.vip_without_databases
    return seen.longest_wait_s()


def add_witness(site: Trio) -> None:
    first, third = site.all[0], site.all[2]
    third.do(*first.do("ovenbird", "host", "add", "witness", "--witness").split(), timeout_s=240)
    eventually_sync(lambda: all("Qdevice" in votes(host) for host in site.all[:2]), within_s=120, every_s=1)


def test_with_a_witness(site: Trio, count: int) -> None:
    add_witness(site)
    ours: list[float] = []
    for _ in range(count):
        ours.append(lose_power(lambda: active_and_standby(site), ADDRESS))
        record("witness", LEASE_EXPIRY_S, ours)
    check(ours, LEASE_EXPIRY_S)


@pytest.mark.parametrize("setting", ["IPMI fencing", BOTH])
def test_with_fencing(site: Trio, tmp_path: Path, wires: Wires, count: int, setting: str) -> None:
    if setting == BOTH:
        add_witness(site)
    ours, sure = [], []
    with simulated_bmcs(site, tmp_path, wires):
        for _ in range(count):
            _, there = active_and_standby(site)
            ours.append(lose_power(lambda: active_and_standby(site), ADDRESS, is_fenced=True))
            sure.append(fencing_s(there))
            record(setting, max(sure), ours)
    check(ours, max(sure) + (CONSENSUS_S if setting == BOTH else 0))


def lose_power(
    pair: Callable[[], tuple[Machine, Machine]], address: str, *, is_encrypted: bool = True, is_fenced: bool = False
) -> float:
    """Cut the active host's power, and return the time until a write to the virtual IP is acknowledged."""
    here, there = pair()
    began_s = time.monotonic()
    here.pull_the_plug()
    took_s = await_change(there, address, is_encrypted=is_encrypted) - began_s
    if is_fenced:  # Pacemaker powers it on again
        eventually_sync(lambda: not here.is_off, within_s=60)
        here.await_up()
    else:
        here.boot()
    print(f"{here.name} powered off: writes resumed after {took_s:.2f} s")  # noqa: T201 - `pytest -rP` shows it
    return took_s


def votes(host: Machine) -> str:
    return host.run("corosync-quorumtool", "-s").stdout


def fencing_s(host: Machine) -> float:
    """Return how long the last fencing operation of a host's Pacemaker took."""
    lines = host.do("journalctl", "--unit=pacemaker", "--output=short-unix", "--no-pager").splitlines()
    ended = next(line for line in reversed(lines) if "Operation 'reboot' targeting" in line and ": OK" in line)
    began = next(line for line in reversed(lines[: lines.index(ended)]) if "wants to fence" in line)
    return float(ended.split()[0]) - float(began.split()[0])


def record(setting: str, sure_s: float, ours: list[float], stocks: list[float] | None = None) -> None:
    """Save the measurements for `ovenbird drill figures reports/failover`."""
    REPORT.mkdir(parents=True, exist_ok=True)
    file = REPORT / FILE
    known = json.loads(file.read_text()) if file.exists() else {}
    known[setting] = {
        "date": datetime.now(UTC).date().isoformat(),
        "machine": this_machine(),
        "versions": {"ovn": "23.03.1", "pacemaker": "2.1.5", "corosync": "3.1.7"},
        "token_s": TOKEN_S,
        "sure_s": round(sure_s, 2),
        "ours_s": [round(each, 2) for each in ours],
        "stock_s": [round(each, 2) for each in stocks or []],
    }
    file.write_text(json.dumps(known, indent=1))


def check(ours: list[float], sure_s: float) -> None:
    """Check that the downtime goal was met."""
    assert max(ours) <= TOKEN_S + sure_s + MARGIN_S, ours
