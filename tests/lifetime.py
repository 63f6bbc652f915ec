"""Ends shared fixtures early, so that no test depends on the ones before it.

Clusters are expensive, so the tests of a module share them. The next test gets new ones if:

- this test failed, or is marked `destructive`;
- the next test is marked `before(FIXTURE)`, and this module has used that fixture;
- the next test needs another topology (tests/lab/labs.py).
"""

from __future__ import annotations

import pytest
from tests.lab.labs import LABS, topology_of

_FAILED = pytest.StashKey[bool]()
_USED = pytest.StashKey[set[str]]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Remember a failed call. A module's fixture that fails to start is not built again for each of its tests."""
    report = yield
    if report.failed and report.when == "call":
        item.stash[_FAILED] = True
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Function, nextitem: pytest.Function | None):
    """Tear down the module's fixtures and the lab too, if the next test cannot use them."""
    used = item.getparent(pytest.Module).stash.setdefault(_USED, set())
    used.update(item.fixturenames)
    is_reusable = False
    try:
        yield
        is_reusable = not (item.stash.get(_FAILED, False) or item.get_closest_marker("destructive"))
    finally:
        if not (is_reusable and nextitem and _can_follow(nextitem, item, used)):
            used.clear()
            try:
                if nextitem is not None:
                    # pytest has no public way to end a scope early.
                    item.session._setupstate.teardown_exact(item.session)
            finally:
                LABS.remove()


def _can_follow(nextitem: pytest.Item, item: pytest.Item, used: set[str]) -> bool:
    is_too_late = any(mark.args[0] in used for mark in nextitem.iter_markers("before")) and nextitem.path == item.path
    return topology_of(nextitem) is topology_of(item) and not is_too_late
