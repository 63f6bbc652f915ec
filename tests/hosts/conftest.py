"""Fixtures for tests on machines. The machines are removed afterwards; their root file systems stay cached."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.debs import build
from tests.hosts.wires import Wires


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options for the number of repetitions and the Debian release."""
    parser.addoption("--reboots", type=int, default=3, help="number of reboots in random order")
    parser.addoption("--failovers", type=int, default=5, help="number of active-backup failovers to measure")
    parser.addoption("--release", default="bookworm", help="Debian release, for tests that run on only one")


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
def package() -> Path:
    """This checkout's Debian package."""
    return build()
