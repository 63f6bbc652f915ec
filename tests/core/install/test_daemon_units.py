"""Units that start at boot use the agent's command line; the others run the script that the agent writes."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest

import ovenbird
from ovenbird.host.switch import daemons
from ovenbird.install.system_setup import UNITS, files
from ovenbird.model.layout import Layout
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.daemons import unit

FILES = files("/usr/bin/python3")


@pytest.mark.parametrize("spec", [daemons.ovs_database(Layout()), daemons.vswitchd(Layout(), Datapath.SYSTEM)])
def test_a_unit_that_starts_at_boot_has_the_agents_command_line(spec, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(unit.ENABLE_VARIABLE, "1")
    text = FILES[UNITS / unit.unit_of(spec.name)].replace("\\\n", "")
    assert spec.name in unit.STARTED_AT_BOOT
    assert re.findall(r"^ExecStart=/usr/bin/env (.*)", text, re.M)[0].split() == list(spec.command_line())
    assert f"Nice={spec.niceness}\n" in text


def test_units_named_in_messages_exist() -> None:
    source = "".join(path.read_text() for path in Path(ovenbird.__file__).parent.rglob("*.py"))
    named = set(re.findall(r"systemctl \w+ (ovenbird-[\w-]+)", source))
    assert named
    assert {UNITS / f"{name}.service" for name in named} <= FILES.keys()


def test_the_script_of_a_daemon_passes_arguments_and_environment_unchanged(tmp_path: Path) -> None:
    odd = "a 'b' $HOME %n \"c\";"
    command = ["sh", "-c", f'printf "%s|%s" "$1" "$ODD" > {shlex.quote(str(tmp_path / "got"))}', "sh", odd]
    subprocess.run(["sh", "-c", unit.script(command, {"ODD": odd}, ()), "script", "start"], check=True)
    assert (tmp_path / "got").read_text() == f"{odd}|{odd}"
