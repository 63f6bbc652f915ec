"""An OVN that was built by hand from Debian's packages is adopted and returned as the manual says, under traffic."""

import json
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path

import pytest
from tests.hosts.foreign_routers import pinging
from tests.hosts.hand_built import FLOATING, build_by_hand, chassis_name, keys_of
from tests.hosts.machine import Machine
from tests.hosts.manual import CENTRAL, ManualMachines
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]
with_raft = pytest.mark.parametrize("databases", ["raft"], indirect=True, scope="module")

PAGE = "how-to/adopt.md"
MAX_OUTAGE_S = 1.0
ROLLBACK_IF_BEGUN = "cd /var/lib/ovenbird/adoption && [ -e rollback -a ! -e undone ] || exit 0; ./rollback"
SB_ARCHIVE = "/var/lib/ovn/ovnsb_db.db.before-adoption"
MAX_STEPS = 60
TUNING = """
ovs-vsctl set-manager ptcp:6640:127.0.0.1 -- set Bridge br-under protocols=OpenFlow13 -- set Open . \
    external_ids:ovn-remote-probe-interval=60000 external_ids:ovn-monitor-all=true
ovs-vsctl br-exists br-ex || exit 0
ovs-vsctl set Bridge br-ex protocols=OpenFlow13 fail_mode=secure \
    -- set Open . external_ids:ovn-chassis-mac-mappings=physnet_1:02:00:00:00:77:0$1
ovs-ofctl -O OpenFlow13 add-flow br-ex priority=0,actions=NORMAL
"""
CONFIGURATION = """
ovs-vsctl get Open . external_ids other_config -- get-ssl -- get-manager
ovs-vsctl --format=csv --columns=name,protocols,fail_mode,datapath_type,other_config list Bridge | sort
ovs-vsctl --bare --columns=name list Port | sort
ovs-appctl -t /run/ovn/ovnnb_db.ctl cluster/status OVN_Northbound | grep -E '^(Server ID|Status)'
ovs-appctl -t /run/ovn/ovnsb_db.ctl cluster/status OVN_Southbound | grep -E '^(Server ID|Status)'
ovn-appctl -t ovn-controller connection-status
"""


@pytest.fixture(scope="module", params=["raft", "standalone"])
def databases(request: pytest.FixtureRequest) -> tuple[str, ...]:
    """The hosts that run the databases. The Raft cluster has its own CA, and its chassis are tuned."""
    return CENTRAL if request.param == "raft" else CENTRAL[:1]


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires, databases: tuple[str, ...]) -> Iterator[ManualMachines]:
    """The OVN, without Ovenbird."""
    site = ManualMachines(package, disks / f"adopt-{len(databases)}", wires)
    try:
        build_by_hand(site, databases, has_tls=databases == CENTRAL)
        for name in CENTRAL if databases == CENTRAL else ():
            site[name].do("sh", "-ec", TUNING, "sh", name[1])
        yield site
    finally:
        site.remove()


@pytest.fixture(scope="module")
def installed(site: ManualMachines) -> None:
    """Ovenbird's package is installed."""
    site.install(*(name for name in CENTRAL if not site[name].run("ovenbird", "--version").ok))


@pytest.fixture
def adopted(site: ManualMachines, installed: None) -> None:
    """Ovenbird manages the hosts."""
    if not site["h1"].run("systemctl", "is-active", "ovenbird").ok:
        adopt(site)


def switch_pids(site: ManualMachines) -> list[str]:
    return [site[name].do("pidof", "ovs-vswitchd") for name in CENTRAL]


def adopt(site: ManualMachines) -> None:
    site.follow(PAGE, "Steps")
    site.follow(PAGE, "Verification")


def roll_back(site: ManualMachines) -> None:
    """Follow the manual, and wait until the restored OVN has realised a new switch."""
    site.follow(PAGE, "Rollback")
    change = ("ovn-nbctl", "--no-leader-only", "--timeout=10", "--wait=hv", "--may-exist", "ls-add", "later")
    eventually_sync(lambda: site["h1"].run(*change).ok, within_s=60, every_s=1)


def boot(host: Machine) -> None:
    host.boot()
    # The address was set by hand, as the host's own network configuration would at boot.
    restore = f"ip address replace {host.address}/24 dev br-under && ip link set br-under up && ip link set eth1 up"
    eventually_sync(lambda: host.run("sh", "-c", restore).ok, within_s=60, every_s=1)
    host.do("sysctl", "-qw", "net.ipv4.conf.eth0.arp_ignore=1", "net.ipv4.conf.eth0.rp_filter=1")


def interruptions(host: Machine, *arguments: str) -> Iterator[str]:
    """Run a command again and again, kill it one step later each time, and yield that step, until it succeeds."""
    script, log = Path(__file__).with_name("kill_at_step.py").read_text(), "/root/steps"
    host.do("rm", "-f", log)
    for count in range(MAX_STEPS):
        done = host.run("/usr/lib/ovenbird/bin/python3", "-I", "-c", script, log, *arguments, timeout_s=300)
        if done.ok:
            return
        steps = host.read(log).splitlines()
        assert len(steps) > count, f"it failed after {steps}: {done.stderr}"
        print(f"{host.name}: killed before {steps[-1]}")  # noqa: T201 - `pytest -rP` shows it
        yield steps[-1]
    pytest.fail(f"the command has more than {MAX_STEPS} steps")


def configuration(host: Machine) -> str:
    return host.run("sh", "-c", CONFIGURATION).stdout


def await_configuration(host: Machine, before: str) -> None:
    with suppress(AssertionError):
        eventually_sync(lambda: configuration(host) == before, within_s=60, every_s=0.5)
    assert configuration(host) == before


def token(site: ManualMachines, first: str, name: str) -> str:
    return json.loads(site[first].do("ovenbird", "host", "add", name, "-o", "json"))["token"]


@pytest.mark.before("installed")
def test_ovn_built_by_hand_is_refused_without_the_option(site: ManualMachines, wires: Wires) -> None:
    with pinging(wires, "installation", FLOATING) as (pings,):
        site.install(*CENTRAL)
        refused = site["h1"].run("ovenbird", "init", timeout_s=120)
    assert not refused.ok
    assert "--adopt" in refused.stderr
    assert pings.outage_s <= MAX_OUTAGE_S


@pytest.mark.before("adopted")
@pytest.mark.usefixtures("installed")
@with_raft
def test_adoption_that_is_killed_at_any_step_is_finished_by_repeating_it(site: ManualMachines, wires: Wires) -> None:
    first, active, standby = (site[name] for name in CENTRAL)
    rows = first.do("ovn-nbctl", "--no-leader-only", "show")
    before = {name: configuration(site[name]) for name in CENTRAL}
    with pinging(wires, "repetitions", FLOATING) as (pings,):
        for step in interruptions(standby, "init", "--adopt"):
            if step == SB_ARCHIVE:  # the old NB has been renamed
                standby.pull_the_plug()
                boot(standby)
        assert SB_ARCHIVE in list(interruptions(active, "join", token(site, "h3", "h2"), "--adopt"))
        first.do("ovenbird", "join", token(site, "h3", "h1"), "--adopt", timeout_s=300)
        site.follow(PAGE, "Verification")
    assert pings.outage_s <= MAX_OUTAGE_S
    assert sorted(first.do("ovenbird", "db", "exec", "ovn-nbctl", "show").split()) == sorted(rows.split())
    standby.do("ovsdb-client", "list-dbs", "tcp:127.0.0.1:6640")
    assert_harmful_settings_are_reported(site, "h3")

    with pinging(wires, "rollback of all hosts", FLOATING) as (pings,):
        roll_back(site)
        for name in CENTRAL:
            await_configuration(site[name], before[name])
    assert pings.outage_s <= MAX_OUTAGE_S
    first.do("ovn-nbctl", "--no-leader-only", "ls-del", "later")


def assert_harmful_settings_are_reported(site: ManualMachines, name: str) -> None:
    site["h1"].do("ovenbird", "pause", "--reason", "the agent would repair the bridge")
    site[name].do("ovs-vsctl", "set-ssl", *keys_of(name))
    eventually_sync(lambda: "SSL table" in json.dumps(site.status()), within_s=60, every_s=1)
    site[name].do("ovs-vsctl", "set", "Bridge", "br-ex", "protocols=OpenFlow13")
    eventually_sync(lambda: "version negotiation" in json.dumps(site.status()), within_s=60, every_s=1)


@pytest.mark.before("adopted")
@pytest.mark.usefixtures("installed")
@with_raft
def test_adoption_that_is_killed_at_any_step_is_undone_by_the_rollback(site: ManualMachines, wires: Wires) -> None:
    active, before = site["h2"], configuration(site["h2"])
    with pinging(wires, "rollbacks", FLOATING) as (pings,):
        for _ in chain(interruptions(active, "init", "--adopt"), ["finished"]):
            active.do("sh", "-c", ROLLBACK_IF_BEGUN, timeout_s=180)
            await_configuration(active, before)
    assert pings.outage_s <= MAX_OUTAGE_S


@pytest.mark.before("adopted")
@pytest.mark.usefixtures("installed")
@with_raft
def test_adoption_that_loses_power_is_undone_by_the_rollback(site: ManualMachines, wires: Wires) -> None:
    standby, before = site["h3"], configuration(site["h3"])
    with pinging(wires, "power loss and rollback", FLOATING) as (pings,):
        assert SB_ARCHIVE in interruptions(standby, "init", "--adopt")  # goes no further
        standby.pull_the_plug()
        boot(standby)
        standby.do("sh", "-c", ROLLBACK_IF_BEGUN, timeout_s=180)
        await_configuration(standby, before)
    assert pings.outage_s <= MAX_OUTAGE_S


@pytest.mark.before("adopted")
@pytest.mark.usefixtures("installed")
def test_adoption_keeps_traffic_rows_and_names(site: ManualMachines, wires: Wires) -> None:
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
    site: ManualMachines, wires: Wires
) -> None:
    with pinging(wires, "rollback", FLOATING) as (pings,):
        roll_back(site)
    assert pings.outage_s <= MAX_OUTAGE_S
    assert not site["h1"].run("systemctl", "is-active", "ovenbird").ok

    adopt(site)
    assert "(later)" in site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "show")
    with pinging(wires, "power loss", FLOATING):
        site["h2"].pull_the_plug()
    boot(site["h2"])
    site.await_verdict("healthy")
    eventually_sync(lambda: '"active": "h2"' in site["h1"].do("ovenbird", "gateway", "list", "-o", "json"), within_s=60)
    with pinging(wires, "after the reboot", FLOATING):
        pass


@pytest.mark.destructive
@pytest.mark.before("adopted")
@pytest.mark.usefixtures("installed")
@with_raft
def test_adopted_standby_that_boots_claims_no_router_of_a_gateway_that_is_not_adopted_yet(
    site: ManualMachines, wires: Wires
) -> None:
    """The active gateway has the other SB, so it would not notice the claim, nor announce its addresses again."""
    standby = site["h3"]

    def claims() -> int:
        return standby.read("/var/log/ovn/ovn-controller.log").count("cr-outer-port: Claiming")

    before = claims()  # the OVN that was built by hand may have claimed it while BFD first came up
    standby.do("ovenbird", "init", "--adopt", timeout_s=300)
    with pinging(wires, "reboots of the standby", FLOATING) as (pings,):
        for _ in range(3):  # the order in which BFD sessions come up is random
            standby.pull_the_plug()
            boot(standby)
            eventually_sync(lambda: standby.do("ovs-appctl", "bfd/show").count("Forwarding: true") == 2, within_s=90)
            standby.do("ovenbird", "db", "exec", "ovn-nbctl", "--timeout=60", "--wait=sb", "sync", timeout_s=90)
            assert claims() == before
    assert pings.outage_s <= MAX_OUTAGE_S
