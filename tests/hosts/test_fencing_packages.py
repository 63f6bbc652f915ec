"""`ovenbird host fencing` installs the package that contains a fence agent, and only if the agent is missing."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from tests.core.pacemaker.test_site import TWO
from tests.hosts.images import root_with

from ovenbird.model.errors import Down
from ovenbird.pacemaker import fencing
from ovenbird.plan.pacemaker.fencing import Fence, packages_of

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]
AGENTS = (
    *("ipmilan", "idrac", "ilo3", "ilo4", "ilo5", "imm", "ipmilanplus", "redfish", "ilo", "ilo2", "ilo5_ssh"),
    *("apc_snmp", "tripplite_snmp", "epsr2", "lindypdu", "zvmip", "xvm"),
)
PACKAGES = {program: package for name in AGENTS for program, package in packages_of(f"fence_{name}", "13").items()}


def root() -> Path:
    return root_with("trixie", *sorted(set(PACKAGES.values())))


def test_debian_13_has_each_agent_in_the_package_named_for_it() -> None:
    for program, package in PACKAGES.items():
        assert f"bin/{program}\n" in (root() / f"var/lib/dpkg/info/{package}.list").read_text("utf-8")


async def test_installed_agent_needs_no_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    agent = tmp_path / "fence_of_the_site"
    agent.write_text("#!/bin/sh\ncat >/dev/null\nexit 1\n")
    agent.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(fencing, "install", lambda packages: pytest.fail(f"would install {packages}"))
    with pytest.raises(Down) as error:
        await fencing.configure_fencing(TWO, "h1", Fence(host="h2", agent=agent.name, options={}))
    assert error.value.code == "no_card"
