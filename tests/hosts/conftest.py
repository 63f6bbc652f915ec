"""Machines for the tests of this folder. They are removed at the end, their root file systems are kept."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.debs import Packages, build
from tests.hosts.wires import Wires


def pytest_addoption(parser: pytest.Parser) -> None:
    """How long some tests go on, and on which system."""
    parser.addoption("--reboots", type=int, default=3, help="how many reboots in random order a cluster goes through")
    parser.addoption("--failovers", type=int, default=5, help="how often two hosts fail over, to measure that")
    parser.addoption("--release", default="bookworm", help="Debian's release of two central hosts")


@pytest.fixture(scope="session")
def wires() -> Iterator[Wires]:
    """The switches that machines are plugged into."""
    made = Wires()
    yield made
    made.close()


@pytest.fixture(scope="session")
def disks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Where machines keep what they write."""
    return tmp_path_factory.mktemp("disks")


@pytest.fixture(scope="session")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Packages:
    """This checkout's package for a release of Debian, built when a test first asks for it."""
    return functools.cache(functools.partial(build, directory=tmp_path_factory.mktemp("packages")))
