"""What a host detects about itself before it starts any daemon, in a network namespace with real interfaces."""

import json
import subprocess
import sys
from typing import Any

import pytest

pytestmark = pytest.mark.daemons
SCRIPT = """
import asyncio, json, subprocess, sys
from pathlib import Path

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.datapath import remember_datapath
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout

root = Path(sys.argv[1])

async def choose(name, datapath, address="10.0.0.1", uplink="up0", **fields):
    host = Host(name="g1", address=address, roles=frozenset({Role.GATEWAY}), uplinks={"ext": uplink}, **fields)
    layout = Layout(root / name)
    try:
        chassis = await Chassis.prepare(Cluster(name="t", hosts=(host,), datapath=datapath), host, layout)
    except Refused as error:
        left = [str(path) for path in layout.root.rglob("*") if path.is_file()]
        return {"code": error.code, "subject": error.subject, "hint": error.hint, "left": left}
    return {"datapath": chassis.datapath.value, "taken": chassis.addresses.own}, chassis, layout

async def play():
    for line in ("link set lo up", "link add own0 type veth peer name far0", "link add up0 type veth peer name far1",
                 "address add 10.0.0.1/24 dev own0", "address add 10.9.9.9/32 dev lo", "link set own0 up"):
        subprocess.run(["ip", *line.split()], check=True)
    found = {}
    for datapath in ("system", "netdev"):
        found[f"shared {datapath}"], *_ = await choose(f"c{datapath}", datapath, uplink="own0")
    found["found"], chassis, layout = await choose("found", "netdev")
    found["on loopback"], *_ = await choose("loopback", "netdev", address="10.9.9.9")
    found["only looked at"], *_ = await choose("found", "system")
    remember_datapath(chassis.datapath, layout)
    found["running"], *_ = await choose("found", "system")
    (layout.root / "run/ovenbird/datapath").unlink()  # as a boot does
    found["booted"], *_ = await choose("found", "system")
    print(json.dumps(found))

asyncio.run(play())
"""


@pytest.fixture(scope="module")
def found(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """The choice or refusal in each case."""
    command = ["unshare", "--net", sys.executable, "-c", SCRIPT, str(tmp_path_factory.mktemp("hosts"))]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    return dict(json.loads(ran.stdout))


@pytest.mark.parametrize("datapath", ["system", "netdev"])
def test_uplink_may_have_the_host_address(found: dict[str, Any], datapath: str) -> None:
    assert found[f"shared {datapath}"] == {"datapath": datapath, "taken": "own0"}


def test_userspace_datapath_finds_the_interface_with_the_host_address(found: dict[str, Any]) -> None:
    assert found["found"] == {"datapath": "netdev", "taken": "own0"}
    assert found["on loopback"] == {"datapath": "netdev", "taken": ""}, (
        "Open vSwitch cannot take over the loopback interface"
    )


def test_a_running_host_keeps_its_datapath_until_the_next_boot(found: dict[str, Any]) -> None:
    assert found["only looked at"]["datapath"] == "system", "no datapath was in use yet"
    assert found["running"]["datapath"] == "netdev"
    assert found["booted"]["datapath"] == "system"
