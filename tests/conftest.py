"""Settings for all tests: the Hypothesis profile, and how `pytest -n 2` distributes the tests."""

import pytest
from hypothesis import HealthCheck, settings
from xdist.scheduler import LoadScopeScheduling

# No Hypothesis deadline, because a busy machine must not make a test fail.
settings.register_profile("ovenbird", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("ovenbird")


class ByFile(LoadScopeScheduling):
    """Keeps together the tests of one file, which share a lab, and all tests of the folder that shares a cluster."""

    def _split_scope(self, nodeid):
        file = nodeid.partition("::")[0]
        folder = file.rpartition("/")[0]
        return folder if folder.endswith("tests/lab/cluster") else file


def pytest_xdist_make_scheduler(config, log):
    return ByFile(config, log)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Escape lone surrogates in captured logs. xdist cannot send them, and would abort the whole run."""
    report = yield
    report.sections = [(title, text.encode(errors="backslashreplace").decode()) for title, text in report.sections]
    return report
