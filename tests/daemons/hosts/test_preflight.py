"""Dry runs on a host that already has Open vSwitch or OVN. Each case gets namespaces and real servers."""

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


DATABASES = """
for db in nb sb; do
  serve /run/ovn/ovn${db}_db /var/lib/ovn/ovn${db}_db.db /usr/share/ovn/ovn-$db.ovsschema
  ovn-${db}ctl init
done
chassis() {
  ovn-sbctl chassis-add $1 geneve $2 -- create Chassis_Private name=$1
  ovn-sbctl set Chassis $1 other_config:datapath-type=$3
}
chassis gateway 10.98.0.2 system
"""
CHASSIS = """
vsctl add-br br-int -- set Bridge br-int fail_mode=secure -- set Open . external_ids:system-id=h1 \\
  external_ids:ovn-remote=unix:/run/ovn/ovnsb_db.sock external_ids:ovn-encap-type=geneve \\
  external_ids:ovn-encap-ip=10.98.0.1
"""
SETTING = f"{CHASSIS}vsctl set Open . external_ids:"


def preview(setup: str, *options: str, command: str = "init") -> tuple[int, str]:
    """Set up a host, and return the exit status and the messages of a dry run."""
    namespaces = ("unshare", "--net", "--uts", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
    script = f'{HOST}\n{setup}\necho ready\nexec "$@"'
    words = (*namespaces, "sh", "-ec", script, "sh", *PROGRAM, command, "--dry-run", *options)
    done = subprocess.run(words, capture_output=True, text=True, timeout=120, check=False)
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


@pytest.mark.parametrize(
    ("setup", "named"),
    [
        ("chassis dpdk 10.98.0.3 netdev", "netdev on dpdk; system on gateway"),
        ("chassis alone 127.0.0.1 system", "set ovn-encap-ip of that chassis"),
        ("ovn-sbctl set SB_Global . nb_cfg=1", "ovn-sbctl chassis-del gateway"),
        ("ovn-nbctl set NB_Global . options:enable_chassis_nb_cfg_update=false", "enable_chassis_nb_cfg_update"),
        (f"{SETTING}ovn-encap-ip=127.0.0.1", "ovn-encap-ip='127.0.0.1'"),
        (f"{SETTING}ovn-encap-ip=10.98.0.77", "ovn-encap-ip is 10.98.0.77"),
    ],
    ids=["mixed datapaths", "loopback in SB", "lagging", "no confirmations", "own loopback", "missing address"],
)
def test_preview_refuses_what_would_fail_later_in_the_adoption(setup: str, named: str):
    status, messages = preview(DATABASES + setup, "--adopt")
    assert (status, named in messages) == (2, True), messages


def test_preview_waits_for_a_chassis_that_is_still_confirming_a_change():
    late = "(sleep 7; ovn-sbctl set Chassis_Private gateway nb_cfg=1) &"
    status, messages = preview(f"{DATABASES}{CHASSIS}ovn-sbctl set SB_Global . nb_cfg=1\n{late}", "--adopt")
    assert status == 0, messages


def test_chassis_is_checked_before_the_cluster_exists():
    assert preview(CHASSIS, "--adopt", command="join")[0] == 0
    status, messages = preview(f"{SETTING}ovn-enable-flow-based-tunnels=true", "--adopt", command="join")
    assert (status, "flow-based tunnels have no BFD" in messages) == (2, True), messages
    assert "TOKEN" in preview(CHASSIS, command="join")[1]
