"""Settings for all tests: shards, plugins, Hypothesis, and distribution by `pytest -n`."""

import pytest
from hypothesis import HealthCheck, settings
from tests import shards
from xdist.scheduler import LoadScopeScheduling

# No Hypothesis deadline, because a busy machine must not make a test fail.
settings.register_profile("ovenbird", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("ovenbird")

pytest_plugins = ["tests.confinement", "tests.lab.labs", "tests.lifetime"]
UNASSIGNED = "unassigned"


def pytest_addoption(parser):
    parser.addoption("--shard", help=f"keep only the tests of this shard; `{UNASSIGNED}`: those not in exactly one")


def pytest_collection_modifyitems(config, items):
    if (wanted := config.getoption("--shard")) is None:
        return

    def shard_of(item):
        marks, named = {mark.name for mark in item.iter_markers()}, shards.BY_NAME.get(wanted)
        if named is not None and named.is_repetition and named.contains(item.nodeid, marks):
            return wanted
        found = shards.containing(item.nodeid, marks)
        return found[0] if len(found) == 1 else UNASSIGNED

    config.hook.pytest_deselected(items=[item for item in items if shard_of(item) != wanted])
    items[:] = [item for item in items if shard_of(item) == wanted]


def pytest_exception_interact(node, report):
    """A shard runs for minutes, so its log shows each failure at once."""
    if node.config.getoption("--shard"):
        node.config.get_terminal_writer().line(f"\n{report.longreprtext}\n{report.capstdout[-2000:]}")


class ByFile(LoadScopeScheduling):
    """Keeps together the tests of one file, which share a lab, and all tests of the folder that shares a cluster."""

    def _split_scope(self, nodeid):
        file = nodeid.partition("::")[0]
        if file in shards.INDEPENDENT:
            return nodeid
        folder = file.rpartition("/")[0]
        return folder if folder.endswith("tests/lab/cluster") else file


def pytest_xdist_make_scheduler(config, log):
    return ByFile(config, log)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    """Show an error's evidence. Escape lone surrogates in captured logs: xdist would abort the whole run on them."""
    if call.excinfo and (evidence := getattr(call.excinfo.value, "evidence", "")):
        call.excinfo.value.add_note(f"evidence: {evidence}")
    report = yield
    report.sections = [(title, text.encode(errors="backslashreplace").decode()) for title, text in report.sections]
    return report
