"""`ovenbird host fencing` installs the package that contains a fence agent, and only if the agent is missing."""

import os
from pathlib import Path

import pytest
from tests.core.pacemaker.site_support import TWO
from tests.hosts.fencing_packages_support import PACKAGES, root

from ovenbird.model.errors import Down
from ovenbird.pacemaker import fencing
from ovenbird.plan.pacemaker.fencing import Fence

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]


def test_debian_13_has_each_agent_in_the_package_named_for_it() -> None:
    for program, package in PACKAGES.items():
        assert f"bin/{program}\n" in (root() / f"var/lib/dpkg/info/{package}.list").read_text()


async def test_installed_agent_needs_no_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    agent = tmp_path / "fence_of_the_site"
    agent.write_text("#!/bin/sh\ncat >/dev/null\nexit 1\n")
    agent.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(fencing, "install", lambda packages: pytest.fail(f"would install {packages}"))
    with pytest.raises(Down) as error:
        await fencing.configure_fencing(TWO, "h1", Fence(host="h2", agent=agent.name, options={}))
    assert error.value.code == "no_card"
