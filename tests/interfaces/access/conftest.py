"""A cluster with TLS, and a user's machine."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.interfaces.access.users_support import answers
from tests.interfaces.central import Central, describe
from tests.interfaces.command import Done, ovenbird
from tests.interfaces.joining import write_keys
from tests.waiting import eventually_sync

from ovenbird.pki.ca import CertificateAuthority


@pytest.fixture(scope="module")
def encrypted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Central]:
    """A central host that also serves the API over TLS."""
    directory, cluster = tmp_path_factory.mktemp("encrypted"), describe(1, name="blue")
    keys = write_keys(directory / "keys", CertificateAuthority.new("blue"), "c1", cluster.hosts[0].address)
    with Central(directory, cluster) as tier:
        tier.start_api(cluster=replace(cluster, tls=str(keys)))
        eventually_sync(lambda: answers(cluster.hosts[0].address), within_s=10)
        yield tier


@pytest.fixture
def workstation(tmp_path: Path) -> Callable[..., Done]:
    """Return a function that runs the CLI on a machine that is not part of a cluster."""

    def run(*args: str, given: str = "", timeout_s: float = 60) -> Done:
        own = {"XDG_CONFIG_HOME": str(tmp_path)}
        return ovenbird(*args, given=given, env=own, timeout_s=timeout_s, sees_labs=False)

    return run
