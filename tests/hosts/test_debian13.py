"""Runs the whole product on Debian 13, whose OVN and Open vSwitch are two years newer than Debian 12's.

`scripts/test-debian13` runs any other test there.
"""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts import inside
from tests.hosts.checkout import PLACE, copy_checkout, copy_interpreter
from tests.hosts.images import root_of
from tests.hosts.machine import Machine
from tests.hosts.wires import Wires
from tests.measuring import not_measured
from tools import interpreter

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

RELEASE = "trixie"
LIMIT_S = 3000
INVALID_DRILL = 6


@pytest.fixture(scope="module")
def debian13(wires: Wires, disks: Path) -> Iterator[Machine]:
    machine = Machine("debian13", 13, root_of(RELEASE), disks / "debian13", wires)
    copy_checkout(machine.place("/"))
    # The machine has no network, so scripts/setup must find the interpreter in its cache.
    copy_interpreter(machine.place(f"/root/.cache/ovenbird-package/{interpreter.directory().name}"))
    machine.boot(runs_labs=True)
    machine.do(f"{PLACE}/scripts/setup", timeout_s=LIMIT_S)
    yield machine
    machine.remove()


@pytest.mark.quiet
def test_the_demo(debian13: Machine) -> None:
    done = debian13.run(f"{PLACE}/scripts/demo", timeout_s=LIMIT_S)
    output = done.stdout + done.stderr
    print(output)  # noqa: T201 - `pytest -rP` shows it
    assert done.status in (0, INVALID_DRILL), output
    assert re.findall(r"(\d+) of 20 pings answered", output) == ["20"] * 5
    assert "HEALTHY" in output
    debian13.do(f"{PLACE}/.venv/bin/ovenbird", "lab", "down", "--name", "demo")
    if done.status == INVALID_DRILL:
        not_measured(output.rpartition("NOT MEASURED")[2].strip())


def test_labs_and_daemons() -> None:
    assert inside.main([]) == 0
