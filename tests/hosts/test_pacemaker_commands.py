"""The printed `pcs` and `crm` commands create the same resources that Ovenbird itself would."""

import subprocess
from pathlib import Path

import pytest
from tests.hosts.images import root_with
from tests.hosts.pacemaker_commands_support import TOOLS
from tests.hosts.pair import AGENT

from ovenbird.plan.pacemaker.commands import crm, pcs
from ovenbird.plan.pacemaker.resources import merged
from ovenbird.plan.pacemaker.site import Site

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

EMPTY = """<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0">\
<configuration><crm_config/><nodes><node id="1" uname="h1"/><node id="2" uname="h2"/></nodes><resources/><constraints/>\
</configuration><status/></cib>"""
SITE = Site(cluster="blue", hosts={"h1": "10.0.0.1", "h2": "10.0.0.2"}, address="10.0.0.100", prefix_length=24)

_BMC = "username=ha password_script=/root/fence-password op monitor interval=60s"
FENCES = (
    f"crm configure primitive fence-h1 stonith:fence_ipmilan params ip=10.1.0.1 pcmk_host_list=h1 {_BMC}",
    "crm configure location fence-h1-elsewhere fence-h1 -inf: h1",
    "crm configure property stonith-enabled=true priority-fencing-delay=3s",
)


@pytest.mark.parametrize("tool", ["pcs", "crm"])
def test_printed_commands_create_the_same_resources(tool: str, tmp_path: Path) -> None:
    commands = {
        "pcs": [f"pcs -f /x/cib.xml {each.removeprefix('pcs ')}" for each in pcs(SITE, agent=AGENT, alone=True)],
        "crm": [f"export CIB_file=/x/cib.xml; {each}" for each in crm(SITE, agent=AGENT, alone=True)],
    }
    cib = cib_after(commands[tool], EMPTY, tmp_path)
    assert merged(cib, SITE, agent=AGENT, alone=True) == cib


def test_fencing_configured_by_the_operator_is_kept(tmp_path: Path) -> None:
    before = merged(EMPTY, SITE, agent=AGENT, alone=True)
    cib = cib_after(["export CIB_file=/x/cib.xml", *FENCES], before, tmp_path)
    assert 'name="stonith-enabled" value="true"' in cib
    assert "fence_ipmilan" in cib
    assert merged(cib, SITE, agent=AGENT, alone=True) == cib


def cib_after(commands: list[str], before: str, directory: Path) -> str:
    """Run commands against a CIB in /x/cib.xml, and return the resulting CIB."""
    file = directory / "cib.xml"
    file.write_text(before)
    root = root_with("bookworm", *TOOLS)
    inside = ("systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--pipe", "--volatile=overlay")
    words = [*inside, "--private-network", f"--directory={root}", f"--bind={directory}:/x", "sh", "-c"]
    done = subprocess.run([*words, "\n".join(commands)], capture_output=True, text=True, timeout=300, check=False)
    cib = file.read_text()
    assert cib != before, done.stdout + done.stderr
    return cib
