"""Ends shared fixtures early, so that no test depends on the ones before it.

Clusters are expensive, so the tests of a module share them. The next test gets new ones if:

- this test failed, or is marked `destructive`;
- the next test is marked `before(FIXTURE)`, and this module has used that fixture;
- the next test needs another topology (tests/lab/labs.py).
"""

import pytest
from tests.hosts.machine import logs_folder, save_journals
from tests.lab.labs import LABS, topology_of

_FAILED = pytest.StashKey[bool]()
_USED = pytest.StashKey[set[str]]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Save the logs of a failed test, because its lab and machines are removed next, and remember the failure."""
    report = yield
    if not report.failed:
        return report
    for kind, save in (("labs", LABS.save_logs), ("hosts", save_journals)):
        if save(folder := logs_folder(kind, item.name)):
            report.sections.append(("logs", str(folder)))
    if report.when == "call":  # a module's fixture that fails to start is not built again for each of its tests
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
