"""`init --dry-run` on a host that already has Open vSwitch or OVN. Each case gets namespaces and real servers."""

from __future__ import annotations

import subprocess

import pytest
from tests.interfaces.command import PROGRAM

pytestmark = [pytest.mark.daemons, pytest.mark.long]

HOST = """
hostname h1
ip link set lo up
for name in eth0 eth1 eth2 eth3; do ip link add $name up type veth peer name peer-$name; done
ip address add 10.98.0.1/24 dev eth0
for directory in /run /var/lib /var/log; do mount -t tmpfs empty $directory; done
mkdir -p /run/ovn /run/openvswitch /var/lib/ovn /var/lib/openvswitch /run/etc/upper /run/etc/work
mount -t overlay etc -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work /etc
serve() {
  ovsdb-tool create $2 $3
  ovsdb-server --detach --no-chdir -voff --pidfile=$1.pid --unixctl=$1.ctl --remote=punix:$1.sock $2
}
serve /run/openvswitch/db /var/lib/openvswitch/conf.db /usr/share/openvswitch/vswitch.ovsschema
vsctl() { ovs-vsctl --no-wait "$@"; }
vsctl init
"""
BONDED = """
vsctl add-br br-ext -- add-bond br-ext bond0 eth1 eth2
vsctl add-port br-ext tunnels tag=10 -- set Interface tunnels type=internal
for name in br-ext tunnels; do ip link add $name up type bridge; done  # ovs-vswitchd would create them
"""


def preview(setup: str, *options: str) -> tuple[int, str]:
    """Set up a host, and return the exit status and the messages of `init --dry-run`."""
    namespaces = ("unshare", "--net", "--uts", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
    script = f'{HOST}\n{setup}\necho ready\nexec "$@"'
    command = (*namespaces, "sh", "-ec", script, "sh", *PROGRAM, "init", "--dry-run", *options)
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert "ready" in done.stdout, done.stderr
    return done.returncode, done.stderr


@pytest.mark.parametrize(
    ("setup", "uplink", "advice"),
    [
        (BONDED, "eth1", "use bond0 as the uplink"),
        (BONDED.replace("br-ext", "br-own"), "eth2", "use bond0 as the uplink"),
        (BONDED, "tunnels", "tunnels is part of the bridge br-ext"),
        (BONDED, "br-ext", "br-ext is part of the bridge br-ext"),
        ("vsctl add-br br-own -- add-port br-own eth1", "eth1", "a veth pair to br-own"),
        ("ip link add vmbr0 type bridge; ip link set eth1 master vmbr0", "eth1", "a veth pair to vmbr0"),
    ],
    ids=["bond member", "member elsewhere", "internal port", "provider bridge", "other bridge", "Linux bridge"],
)
def test_interface_that_cannot_be_an_uplink_is_refused_with_the_alternative(setup: str, uplink: str, advice: str):
    status, messages = preview(setup, "--uplink", f"ext={uplink}")
    assert status == 2
    assert advice in messages


def test_bond_and_free_interface_are_accepted():
    status, messages = preview(BONDED, "--uplink", "ext=bond0", "--uplink", "dmz=eth3")
    assert status == 0, messages
