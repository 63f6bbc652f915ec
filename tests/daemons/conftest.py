"""Database servers that the tests of a module share. Each test starts with all members up and no rows."""

from collections.abc import Iterator

import pytest
from tests.controller_bench import Databases, databases


@pytest.fixture(scope="module")
def shared_dbs(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Databases]:
    """The servers. The module's mark `databases` has the options of `Databases`."""
    mark = request.node.get_closest_marker("databases")
    with databases(tmp_path_factory.mktemp("dbs"), **(mark.kwargs if mark else {})) as found:
        yield found


@pytest.fixture
def dbs(shared_dbs: Databases) -> Databases:
    for raft in shared_dbs.rafts.values():
        raft.reset()
    return shared_dbs
