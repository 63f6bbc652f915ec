"""An OVN that was built by hand from Debian's packages is adopted and returned as the manual says, under traffic."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.debs import Packages
from tests.hosts.foreign_routers import pinging
from tests.hosts.images import root_with_all
from tests.hosts.manual import CENTRAL, Site
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

PAGE = "how-to/adopt.md"
FLOATING = "172.16.0.31"
MAX_OUTAGE_S = 1.0
DATABASES = """
systemctl stop ovn-central ovn-northd ovn-ovsdb-server-nb ovn-ovsdb-server-sb
rm -f /var/lib/ovn/*.db
echo "OVN_CTL_OPTS='$1'" > /etc/default/ovn-central
if [ -n "$1" ]; then systemctl start ovn-central; else systemctl disable ovn-central; fi
"""
UNDERLAY = """
printf '[Match]\\nName=eth0\\n' > /etc/systemd/network/eth0.network
networkctl reload
ovs-vsctl add-br br-under -- set Bridge br-under datapath_type=netdev -- add-port br-under eth0
ip address flush dev eth0
sysctl -qw net.ipv4.conf.eth0.arp_ignore=1 net.ipv4.conf.eth0.rp_filter=1
ip address add $1/24 dev br-under
ip link set br-under up
"""
CHASSIS = """
systemctl stop ovn-controller
ovs-vsctl --may-exist add-br br-int -- set Bridge br-int datapath_type=netdev fail_mode=secure
ovs-vsctl set Open . external_ids:ovn-remote="\\"$2\\"" external_ids:ovn-encap-type=geneve \
    external_ids:ovn-encap-ip=$1 external_ids:ovn-bridge-datapath-type=netdev external_ids:system-id=$3
echo $3 > /etc/openvswitch/system-id.conf
systemctl start ovn-controller
"""
GATEWAY = """
ip link set eth1 up
ovs-vsctl add-br br-ex -- set Bridge br-ex datapath_type=netdev -- add-port br-ex eth1
ovs-vsctl set Open . external_ids:ovn-bridge-mappings=physnet_1:br-ex \
    external_ids:ovn-cms-options='"enable-chassis-as-gw,availability-zones=east"'
"""
NETWORK = f"""
ovn-nbctl --no-leader-only ls-add inner -- lsp-add inner vm -- lsp-set-addresses vm '0a:00:00:00:00:10 192.168.7.10' \
  -- ls-add outer -- lsp-add outer uplink -- lsp-set-type uplink localnet -- lsp-set-addresses uplink unknown \
  -- lsp-set-options uplink network_name=physnet_1 \
  -- lr-add edge -- lrp-add edge inner-port 0a:00:00:00:00:01 192.168.7.1/24 \
  -- lrp-add edge outer-port 0a:00:00:00:00:02 172.16.0.30/24 \
  -- lrp-set-gateway-chassis outer-port $1 20 -- lrp-set-gateway-chassis outer-port $2 10 \
  -- lr-nat-add edge dnat_and_snat {FLOATING} 192.168.7.10
for each in inner outer; do
  ovn-nbctl --no-leader-only lsp-add $each $each-peer -- lsp-set-type $each-peer router \
    -- lsp-set-addresses $each-peer router -- lsp-set-options $each-peer router-port=$each-port
done
ip netns add vm
ip link add tapvm up type veth peer name eth0 address 0a:00:00:00:00:10 mtu 1400 netns vm
ip netns exec vm ethtool -K eth0 tx off
ip -n vm link set eth0 up
ip -n vm address add 192.168.7.10/24 dev eth0
ip -n vm route add default via 192.168.7.1
ovs-vsctl add-port br-int tapvm -- set Interface tapvm external_ids:iface-id=vm
"""


def chassis_name(host: str) -> str:
    return f"5d2c1e0{host[1]}-7b7a-4f0e-9c58-0a1b2c3d4e5f"


@pytest.fixture(scope="module", params=["raft", "standalone"])
def databases(request: pytest.FixtureRequest) -> tuple[str, ...]:
    """The hosts that run the databases."""
    return CENTRAL if request.param == "raft" else CENTRAL[:1]


@pytest.fixture(scope="module")
def site(packages: Packages, disks: Path, wires: Wires, databases: tuple[str, ...]) -> Iterator[Site]:
    """The OVN, without Ovenbird."""
    site = Site(packages("trixie"), disks / f"adopt-{len(databases)}", wires)
    try:
        build_by_hand(site, databases)
        yield site
    finally:
        site.remove()


@pytest.fixture(scope="module")
def installed(site: Site) -> None:
    """Ovenbird's package is installed."""
    site.install(*(name for name in CENTRAL if not site[name].run("ovenbird", "--version").ok))


@pytest.fixture
def adopted(site: Site, installed: None) -> None:
    """Ovenbird manages the hosts."""
    if not site["h1"].run("systemctl", "is-active", "ovenbird").ok:
        adopt(site)


def remotes(site: Site, databases: tuple[str, ...], port: int) -> str:
    return ",".join(f"tcp:{site[name].address}:{port}" for name in databases)


def server_options(site: Site, databases: tuple[str, ...], host: str) -> str:
    """Return the options of ovn-ctl(8) for a host; "" if it has no databases."""
    own, options = site[host].address, []
    for name, port in (("nb", 6641), ("sb", 6642)):
        options += [f"--db-{name}-addr={own}", f"--db-{name}-create-insecure-remote=yes"]
        if len(databases) > 1:
            options += [f"--db-{name}-cluster-local-addr={own}"]
            options += [f"--db-{name}-cluster-remote-addr={site['h1'].address}"] if host != "h1" else []
            options += [f"--ovn-northd-{name}-db={remotes(site, databases, port)}"]
    return " ".join(options) if host in databases else ""


def switch_pids(site: Site) -> list[str]:
    return [site[name].do("pidof", "ovs-vswitchd") for name in CENTRAL]


def build_by_hand(site: Site, databases: tuple[str, ...]) -> None:
    site.boot_new(*CENTRAL, root=root_with_all("trixie"))
    for name in CENTRAL:
        host = site[name]
        host.do("sh", "-ec", UNDERLAY, "sh", host.address)
        host.do("sh", "-ec", DATABASES, "sh", server_options(site, databases, name), timeout_s=180)
    # ovn-controller crashes until ovn-northd has created SB_Global.
    eventually_sync(lambda: site["h1"].run("ovn-sbctl", "--no-leader-only", "list", "SB_Global").stdout, within_s=60)
    for name, host in site.machines.items():
        host.do("sh", "-ec", CHASSIS, "sh", host.address, remotes(site, databases, 6642), chassis_name(name))
        if name != "h1":
            host.do("sh", "-ec", GATEWAY)
    site["h1"].do("sh", "-ec", NETWORK, "sh", chassis_name("h2"), chassis_name("h3"))


def adopt(site: Site) -> None:
    site.follow(PAGE, "Steps")
    site.follow(PAGE, "Verification")


def roll_back(site: Site) -> None:
    """Follow the manual, and wait until the restored OVN has realised a new switch."""
    site.follow(PAGE, "Rollback")
    change = ("ovn-nbctl", "--no-leader-only", "--timeout=10", "--wait=hv", "--may-exist", "ls-add", "later")
    eventually_sync(lambda: site["h1"].run(*change).ok, within_s=60, every_s=1)


@pytest.mark.before("installed")
def test_ovn_built_by_hand_is_refused_without_the_option(site: Site, wires: Wires) -> None:
    with pinging(wires, "installation", FLOATING) as (pings,):
        site.install(*CENTRAL)
        refused = site["h1"].run("ovenbird", "init", timeout_s=120)
    assert not refused.ok
    assert "--adopt" in refused.stderr
    assert pings.outage_s <= MAX_OUTAGE_S


@pytest.mark.before("adopted")
@pytest.mark.usefixtures("installed")
def test_adoption_keeps_traffic_rows_and_names(site: Site, wires: Wires) -> None:
    rows, pids = site["h1"].do("ovn-nbctl", "--no-leader-only", "show"), switch_pids(site)
    with pinging(wires, "adoption", FLOATING) as (pings,):
        adopt(site)
    assert pings.outage_s <= MAX_OUTAGE_S
    assert switch_pids(site) == pids
    assert sorted(site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "show").split()) == sorted(rows.split())
    spec = json.loads(site["h1"].do("ovenbird", "get", "host", "h2", "-o", "json"))["spec"]
    assert (spec["chassis"], spec["bridges"], spec["zone"]) == (chassis_name("h2"), {"physnet_1": "br-ex"}, "east")
    assert spec["uplinks"] == {"physnet_1": "eth1"}


@pytest.mark.destructive
@pytest.mark.usefixtures("adopted")
def test_rollback_returns_to_a_working_ovn_and_a_second_adoption_fails_over_and_survives_a_reboot(
    site: Site, wires: Wires
) -> None:
    with pinging(wires, "rollback", FLOATING):
        roll_back(site)
    assert not site["h1"].run("systemctl", "is-active", "ovenbird").ok

    adopt(site)
    assert "(later)" in site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "show")
    with pinging(wires, "power loss", FLOATING):
        site["h2"].pull_the_plug()
    site["h2"].boot()
    # The address was set by hand, as the host's own network configuration would at boot.
    restore = f"ip address replace {site['h2'].address}/24 dev br-under && ip link set br-under up"
    eventually_sync(lambda: site["h2"].run("sh", "-c", restore).ok, within_s=60, every_s=1)
    site.await_verdict("healthy")
    eventually_sync(lambda: '"active": "h2"' in site["h1"].do("ovenbird", "gateway", "list", "-o", "json"), within_s=60)
    with pinging(wires, "after the reboot", FLOATING):
        pass
