"""Runs the commands of the page "Production layout" as written, and measures the four losses in its table."""

import re
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from itertools import cycle, islice, pairwise
from pathlib import Path

import pytest
import yaml
from tests.hosts import hand_built
from tests.hosts.ansible_support import ControlNode
from tests.hosts.images import root_with_all
from tests.hosts.machine import reboot
from tests.hosts.manual import CENTRAL, ManualMachines, commands
from tests.hosts.production_layout import FLOATING, NETWORK_STEP, PAGE, ProductionSite, pinging, tunnel_address
from tests.hosts.trio import EXAMPLE
from tests.hosts.wires import Wires
from tests.interfaces.browser import browser
from tests.interfaces.command import PROGRAM
from tests.waiting import eventually_sync

from ovenbird.model.layout import Layout

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]
FAILOVER_S = 2.4
RECOVERY = "troubleshooting/disaster-recovery.md"
UPDATE = "how-to/update-open-vswitch.md"
PAUSE = "ovenbird pause --reason test"
"""Keeps the agent from repairing a daemon by itself."""
MANAGEMENT_PORTS = ("under1", "under2", "under3")


@pytest.fixture(scope="module")
def switches(wires: Wires) -> Wires:
    wires.add_second_switch()
    return wires


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, switches: Wires) -> Iterator[ProductionSite]:
    site = ProductionSite(package, disks / "layout", switches)
    try:
        site.install_new(*CENTRAL)
        site.follow(PAGE, "Steps")
        site["h1"].do("ovenbird", "apply", "-f", EXAMPLE, "--wait", timeout_s=120)
        site.follow(PAGE, "Verification")
        attach(site, "vm1", "h3")
        yield site
    finally:
        site.remove()


def attach(site: ManualMachines, port: str, host: str) -> None:
    site["h1"].do("ovenbird", "port", "attach", port, "--node", host, "--wait", "--timeout", "120", timeout_s=150)


def move_router_to_h1(site: ManualMachines) -> None:
    site.await_verdict("healthy")
    move = ("ovenbird", "gateway", "move", "r1", "--to", "h1", "--wait")
    eventually_sync(lambda: site["h1"].run(*move).ok, within_s=60, every_s=1)


def only_problem(site: ManualMachines, host: str, text: str) -> dict:
    """Wait until the status on a host has just one problem, which mentions this text."""

    def problem() -> dict:
        problems = site.status(host).get("matters", [])
        assert len(problems) == 1, problems
        assert text in " ".join([problems[0]["title"], *problems[0]["steps"]]), problems
        return problems[0]

    return eventually_sync(problem, within_s=60, every_s=1)


def set_ports(wires: Wires, state: str, *ports: str) -> None:
    lines = "".join(f"link set {port} {state}\n" for port in ports)
    assert wires.outside("ip", "-batch", "-", given=lines).returncode == 0


@pytest.mark.parametrize(
    ("ports", "headline"),
    [
        pytest.param(["outer1"], "bond0 of h1 has lost redundancy", id="cable"),
        pytest.param(["outer1", "outer2", "outer3"], "has lost redundancy", id="switch"),
        pytest.param([], "h1 is down", id="rack"),
        pytest.param(MANAGEMENT_PORTS, "the management network", id="management"),
    ],
)
def test_loss_costs_no_more_than_a_failover(
    site: ManualMachines, wires: Wires, tmp_path: Path, ports, headline: str
) -> None:
    move_router_to_h1(site)
    for name in CENTRAL:
        site[name].do("ovs-appctl", "bond/set-active-member", "bond0", "eth1")

    with pinging(wires, tmp_path / "ping", 0.01) as replies_s:
        try:
            first = len(replies_s()) - 1
            set_ports(wires, "down", *ports) if ports else site["h1"].pull_the_plug()
            eventually_sync(lambda: len(replies_s()) > first + 1500, within_s=60, every_s=1)
            outage_s = max(after - before for before, after in pairwise(replies_s()[first:]))
            eventually_sync(lambda: headline in site.status("h2")["matters"][0]["title"], within_s=30, every_s=1)
        finally:
            set_ports(wires, "up", *ports) if ports else site["h1"].boot()
    print(f"outage {outage_s:.2f} s")  # noqa: T201 - `pytest -rP` shows it
    assert outage_s < FAILOVER_S
    site.await_verdict("healthy")
    assert not ports or site.status()["routers"][0]["active"] == "h1"


def test_web_ui_shows_a_lost_management_network_as_one_problem(
    site: ManualMachines, wires: Wires, tmp_path: Path
) -> None:
    site.await_verdict("healthy")
    command = [*PROGRAM, "--server", f"unix:{site['h3'].path(str(Layout().api_socket))}", "ui"]
    with browser(height=1400) as window, subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            window.open(server.stdout.readline().strip())
            set_ports(wires, "down", *MANAGEMENT_PORTS)
            eventually_sync(lambda: "cut off" in window.text("#hosts"), within_s=60, every_s=1)
            assert only_problem(site, "h3", "the management network")
            window.picture(tmp_path / "web-ui.png")
            assert "down" not in window.text("#hosts")
            assert not window.run("return document.querySelectorAll('#picture svg .broken').length")
        finally:
            server.terminate()
            set_ports(wires, "up", *MANAGEMENT_PORTS)


@pytest.mark.parametrize(
    ("fault", "command"),
    [
        pytest.param("systemctl stop ovenbird", "systemctl restart ovenbird", id="stopped-agent"),
        pytest.param("systemctl kill --signal=STOP ovenbird", "systemctl restart ovenbird", id="hung-agent"),
        pytest.param(
            f"{PAUSE}; systemctl kill --signal=STOP ovenbird-ovnnb_db",
            "systemctl restart 'ovenbird-*_db.service'",
            id="hung-database",
        ),
        pytest.param(f"{PAUSE}; systemctl stop ovenbird-ovn-northd", "ovenbird resume", id="paused"),
    ],
)
def test_printed_repair_works(site: ManualMachines, fault: str, command: str) -> None:
    site.await_verdict("healthy", host="h2")
    site["h2"].do("sh", "-ec", fault)
    repair = only_problem(site, "h1", f"`{command}`")["repair"]
    assert repair["command"] == command
    site[repair["host"] or "h1"].do("sh", "-c", command, timeout_s=120)
    site.await_verdict("healthy")
    site["h1"].do("ovenbird", "resume")


def test_security_update_restarts_all_daemons_and_spares_other_hosts(
    site: ManualMachines, wires: Wires, tmp_path: Path
) -> None:
    move_router_to_h1(site)
    installation = commands(UPDATE, "Steps")[0].text
    with pinging(wires, tmp_path / "ping", 0.05) as replies_s:
        site["h1"].do("sh", "-c", f"{installation} --reinstall", timeout_s=300)  # there is no newer version
        site.follow(UPDATE, "Steps")
        site.follow(UPDATE, "Verification")
        assert max(after - before for before, after in pairwise([*replies_s(), time.time()])) < FAILOVER_S


def test_history_does_not_overstate_the_outage_of_a_reboot(site: ManualMachines, wires: Wires, tmp_path: Path) -> None:
    move_router_to_h1(site)
    with pinging(wires, tmp_path / "ping", 0.05) as replies_s:
        reboot([site["h1"]])
        site.await_verdict("healthy")
    longest_gap_ms = 1000 * max(after - before for before, after in pairwise(replies_s()))
    changes = site["h2"].ask("gateway", "history")["changes"]
    drain = max((change for change in changes if change["cause"] == "drain"), key=lambda change: change["at_ms"])
    assert drain["at_ms"] > 1000 * replies_s()[0]
    assert (drain["outage_ms"] or 0) <= longest_gap_ms + 100, drain


def test_layout_survives_a_reboot_and_backups_leave_the_host(site: ManualMachines, wires: Wires) -> None:
    command = site["h1"].path("/etc/ovenbird/backup-command")
    command.write_text('#!/bin/sh\nexec cp "$1" ~/copied\n')
    command.chmod(0o700)
    reboot([site[name] for name in CENTRAL])
    site.await_verdict("healthy")
    assert wires.outside("ping", "-c1", "-w30", FLOATING).returncode == 0
    site["h1"].do("ovenbird", "backup", "create")
    eventually_sync(lambda: all(one["exported"] for one in site["h1"].ask("backup", "list")["backups"]), within_s=30)
    site["h1"].do("ovenbird", "backup", "verify", "/root/copied")


def has_tunnel_network(site: ManualMachines, name: str) -> bool:
    """Whether a host reaches the tunnel address of another one."""
    return site[name].run("ping", "-c1", "-W1", "10.0.1.2" if name == "h1" else "10.0.1.1").ok


def test_tunnel_interface_is_up_after_every_reboot(
    site: ManualMachines, wires: Wires, request: pytest.FixtureRequest
) -> None:
    """`--reboots` sets the number of reboots."""
    site["h3"].do("ip", "link", "set", "tunnels", "down")  # what ovs-vswitchd does in only some boots
    eventually_sync(lambda: has_tunnel_network(site, "h3"), within_s=30)
    for name in islice(cycle(CENTRAL), request.config.getoption("reboots")):
        reboot([site[name]])
        eventually_sync(partial(has_tunnel_network, site, name), within_s=90)
        site.await_verdict("healthy", host=name)
        assert wires.outside("ping", "-c1", "-w30", FLOATING).returncode == 0


@pytest.fixture(scope="module")
def with_workloads(site: ProductionSite) -> ProductionSite:
    """The layout with the workloads and the compute host that the recovery page assumes."""
    site.await_verdict("healthy")
    site.prepare_new("n1")
    join = site["h1"].do("ovenbird", "host", "add", "n1", "--roles", "compute").split()
    site["n1"].do(*join, "--tunnel-address", tunnel_address("n1"), timeout_s=300)
    site.await_verdict("healthy")
    site["h1"].do("sh", "-c", "echo '{kind: Port, name: vm4, spec: {network: blue}}' | ovenbird apply -f -")
    site["h1"].do("ovenbird", "port", "detach", "vm1")
    for port, host in {"vm1": "n1", "vm2": "h2", "vm3": "h3", "vm4": "h1"}.items():
        attach(site, port, host)
    return site


def declared_hosts(site: ManualMachines) -> dict[str, dict]:
    documents = yaml.safe_load_all(site["h1"].do("ovenbird", "get", "hosts", "-o", "yaml"))
    return {document["name"]: document["spec"] for document in documents}


def test_recovery_from_the_loss_of_all_central_hosts(with_workloads: ProductionSite, wires: Wires) -> None:
    site = with_workloads
    objects, hosts = site.objects(), declared_hosts(site)
    site["h1"].do("sh", "-c", "ovenbird backup create - > /root/off-site")
    backup = site["h1"].path("/root/off-site").read_bytes()
    site.lose(*CENTRAL)
    site.prepare_new(*CENTRAL)
    site["h1"].path("/root/backup.tar.gz").write_bytes(backup)
    site.follow(RECOVERY, "All central hosts are lost")
    site.assert_recovered(objects)
    assert declared_hosts(site) == hosts
    assert wires.outside("ping", "-c1", "-w30", FLOATING).returncode == 0


@pytest.mark.destructive
def test_recovery_by_replacing_a_lost_host_and_then_a_running_one(with_workloads: ProductionSite) -> None:
    site = with_workloads
    objects, hosts = site.objects(), declared_hosts(site)
    site.lose("h3")
    site.prepare_new("h4")
    site.follow(RECOVERY, "One central host is lost: replace it")
    site.assert_recovered(objects, central=("h1", "h2", "h4"))
    addresses = {"address": site["h4"].address, "tunnel_address": tunnel_address("h4")}
    assert declared_hosts(site)["h4"] == hosts["h3"] | addresses

    site["h1"].do("ovenbird", "port", "detach", "vm3")
    site.prepare_new("h3")
    site["h1"].do("systemd-run", "--collect", "sh", "-c", "ovenbird host replace h4 h3 > /root/printed 2>&1")
    printed = eventually_sync(lambda: re.search("ovenbird join .*", site["h1"].read("/root/printed")), within_s=60)
    join = printed[0].replace("ADDRESS", tunnel_address("h3"))
    site["h3"].do("sh", "-c", join, timeout_s=300)
    site["h1"].do("ovenbird", "operation", "wait", timeout_s=300)
    site.lose("h4")
    site.await_verdict("healthy")
    attach(site, "vm3", "h3")
    site.assert_recovered(objects)
    assert declared_hosts(site) == hosts


@pytest.mark.before("site")
def test_adoption_keeps_both_networks_and_checks_the_bond(package: Path, tmp_path: Path, switches: Wires) -> None:
    site = ManualMachines(package, tmp_path, switches)
    try:
        site.boot_new(*CENTRAL, root=root_with_all("bookworm"))
        site.follow(PAGE, NETWORK_STEP)
        hand_built.build_on_two_networks(site)
        assert switches.outside("ping", "-c1", "-w40", hand_built.FLOATING).returncode == 0
        site.install(*CENTRAL)
        site["h1"].do("ovenbird", "init", "--adopt", timeout_s=300)
        for name in ("h2", "h3"):
            site[name].do(*site["h1"].do("ovenbird", "host", "add", name).split(), "--adopt", timeout_s=300)
        site.await_verdict("healthy")
        host = site["h1"].do("ovenbird", "get", "host", "h2", "-o", "yaml")
        assert all(text in host for text in (f" address: {site['h2'].address}", "tunnel_address: 10.0.1.2", "bond0"))
        switches.set_uplink(2, "down")
        eventually_sync(lambda: "lost redundancy" in site["h1"].run("ovenbird", "status").stdout, within_s=30)
        assert switches.outside("ping", "-c1", "-w10", hand_built.FLOATING).returncode == 0
    finally:
        site.remove()


@pytest.mark.before("site")
def test_ansible_playbook_installs_the_layout(package: Path, tmp_path: Path, switches: Wires) -> None:
    site = ManualMachines(package, tmp_path, switches)
    control = ControlNode(tmp_path / "control", ovenbird_package=str(package), ovenbird_uplinks={"ext": "bond0"})
    try:
        site.install_new(*CENTRAL)
        site.follow(PAGE, NETWORK_STEP)
        for number, name in enumerate(CENTRAL, 1):
            control.add(site[name], ovenbird_tunnel_address=f"10.0.1.{number}")
        control.succeeds()
        for name, host in control.hosts.items():
            endpoint = site[name].do("ovs-vsctl", "get", "open", ".", "external_ids:ovn-encap-ip")
            assert host["ovenbird_tunnel_address"] in endpoint
    finally:
        site.remove()
