"""Fixtures for tests on machines. The machines are removed afterwards; their root file systems stay cached."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.debs import Packages, build
from tests.hosts.machine import save_journals
from tests.hosts.wires import Wires

JOURNALS = Path(__file__).parents[2] / "reports/tests/hosts"


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options for the number of repetitions and the Debian release."""
    parser.addoption("--reboots", type=int, default=3, help="number of reboots in random order")
    parser.addoption("--failovers", type=int, default=5, help="number of active-backup failovers to measure")
    parser.addoption("--release", default="bookworm", help="Debian release, for tests that run on only one")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Save the journals of a failed test, because its machines are removed next."""
    report = yield
    folder = JOURNALS / re.sub(r"\W+", "-", item.name)[:200]
    if report.failed and save_journals(folder):
        report.sections.append(("journals of the machines", str(folder)))
    return report


@pytest.fixture(scope="module")
def wires() -> Iterator[Wires]:
    """The virtual switches that connect the machines."""
    made = Wires()
    yield made
    made.close()


@pytest.fixture(scope="module")
def disks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory for the machines' writable disks."""
    return tmp_path_factory.mktemp("disks")


@pytest.fixture(scope="session")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Packages:
    """A function that returns this checkout's package for a Debian release, and builds it on first use."""
    return functools.cache(functools.partial(build, directory=tmp_path_factory.mktemp("packages")))
