"""Runs the commands of the page "Production layout" as written, and measures the four losses in its table."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from functools import partial
from itertools import cycle, islice, pairwise
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts import hand_built
from tests.hosts.debs import Packages
from tests.hosts.images import root_with_all
from tests.hosts.machine import reboot
from tests.hosts.manual import CENTRAL, Site
from tests.hosts.trio import EXAMPLE
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]
PAGE, FLOATING, FAILOVER_S = "how-to/production-layout.md", "172.16.0.101", 2.4
NETWORK_STEP = "1. Create the bond and the tunnel network"


@pytest.fixture(scope="module")
def switches(wires: Wires) -> Wires:
    wires.add_second_switch()
    return wires


@pytest.fixture(scope="module")
def site(packages: Packages, disks: Path, switches: Wires) -> Iterator[Site]:
    site = Site(packages("bookworm"), disks / "layout", switches)
    try:
        site.install_new(*CENTRAL)
        site.follow(PAGE, "Steps")
        site["h1"].do("ovenbird", "apply", "-f", EXAMPLE, "--wait", timeout_s=120)
        site.follow(PAGE, "Verification")
        site["h1"].do("ovenbird", "port", "attach", "vm1", "--node", "h3", "--wait", timeout_s=120)
        yield site
    finally:
        site.remove()


def set_ports(wires: Wires, state: str, *ports: str) -> None:
    lines = "".join(f"link set {port} {state}\n" for port in ports)
    assert wires.outside("ip", "-batch", "-", given=lines).returncode == 0


@pytest.mark.parametrize(
    ("ports", "headline"),
    [
        pytest.param(["outer1"], "bond0 of h1 has lost redundancy", id="cable"),
        pytest.param(["outer1", "outer2", "outer3"], "has lost redundancy", id="switch"),
        pytest.param([], "h1 is down", id="rack"),
        pytest.param(["under1", "under2", "under3"], "the management network", id="management"),
    ],
)
def test_loss_costs_no_more_than_a_failover(site: Site, wires: Wires, tmp_path: Path, ports, headline: str) -> None:
    site.await_verdict("healthy")
    move = ("ovenbird", "gateway", "move", "r1", "--to", "h1", "--wait")
    eventually_sync(lambda: site["h1"].run(*move).ok, within_s=60, every_s=1)
    for name in CENTRAL:
        site[name].do("ovs-appctl", "bond/set-active-member", "bond0", "eth1")

    def replies_s() -> list[float]:
        return [float(at) for at in re.findall(r"\[(\S+)\] 64 bytes", (tmp_path / "ping").read_text())]

    with wires.start_outside(tmp_path / "ping", "ping", "-nD", "-i", "0.01", "-w", "300", FLOATING) as ping:
        try:
            eventually_sync(lambda: len(replies_s()) > 300, within_s=30)
            first = len(replies_s()) - 1
            set_ports(wires, "down", *ports) if ports else site["h1"].pull_the_plug()
            eventually_sync(lambda: len(replies_s()) > first + 1500, within_s=60, every_s=1)
            outage_s = max(after - before for before, after in pairwise(replies_s()[first:]))
            eventually_sync(lambda: headline in site.status("h2")["matters"][0]["title"], within_s=30, every_s=1)
        finally:
            ping.terminate()
            set_ports(wires, "up", *ports) if ports else site["h1"].boot()
    print(f"outage {outage_s:.2f} s")  # noqa: T201 - `pytest -rP` shows it
    assert outage_s < FAILOVER_S
    site.await_verdict("healthy")
    assert not ports or site.status()["routers"][0]["active"] == "h1"


def test_layout_survives_a_reboot_and_backups_leave_the_host(site: Site, wires: Wires) -> None:
    command = site["h1"].path("/etc/ovenbird/backup-command")
    command.write_text('#!/bin/sh\nexec cp "$1" ~/copied\n')
    command.chmod(0o700)
    reboot([site[name] for name in CENTRAL])
    site.await_verdict("healthy")
    assert wires.outside("ping", "-c1", "-w30", FLOATING).returncode == 0
    site["h1"].do("ovenbird", "backup", "create")
    eventually_sync(lambda: all(one["exported"] for one in site["h1"].ask("backup", "list")["backups"]), within_s=30)
    site["h1"].do("ovenbird", "backup", "verify", "/root/copied")


def has_tunnel_network(site: Site, name: str) -> bool:
    """Whether a host reaches the tunnel address of another one."""
    return site[name].run("ping", "-c1", "-W1", "10.0.1.2" if name == "h1" else "10.0.1.1").ok


def test_tunnel_interface_is_up_after_every_reboot(site: Site, wires: Wires, request: pytest.FixtureRequest) -> None:
    """`--reboots` sets the number of reboots."""
    site["h3"].do("ip", "link", "set", "tunnels", "down")  # what ovs-vswitchd does in only some boots
    eventually_sync(lambda: has_tunnel_network(site, "h3"), within_s=30)
    for name in islice(cycle(CENTRAL), request.config.getoption("reboots")):
        reboot([site[name]])
        eventually_sync(partial(has_tunnel_network, site, name), within_s=90)
        site.await_verdict("healthy", host=name)
        assert wires.outside("ping", "-c1", "-w30", FLOATING).returncode == 0


@pytest.mark.before("site")
def test_adoption_keeps_both_networks_and_checks_the_bond(packages: Packages, tmp_path: Path, switches: Wires) -> None:
    site = Site(packages("bookworm"), tmp_path, switches)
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
def test_ansible_example_installs_the_layout(packages: Packages, tmp_path: Path, switches: Wires) -> None:
    site, hosts = Site(packages("bookworm"), tmp_path, switches), {}
    try:
        site.install_new(*CENTRAL)
        site.follow(PAGE, NETWORK_STEP)
        for number, name in enumerate(CENTRAL, 1):
            site[name].do("sh", "-c", "rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*")  # it has no mirror
            ssh = tmp_path / f"ssh-{name}"
            ssh.write_text(f'#!/bin/bash\nexec {shlex.join(site[name].command_prefix())} sh -c "${{@: -1}}"\n')
            ssh.chmod(0o700)
            hosts[name] = {"ansible_ssh_executable": str(ssh), "tunnel_address": f"10.0.1.{number}"}
        shared = {"ansible_user": "root", "ansible_ssh_transfer_method": "piped", "uplinks": {"ext": "bond0"}}
        (tmp_path / "hosts.json").write_text(json.dumps({"ovenbird": {"hosts": hosts, "vars": shared}}))
        words = ["env", "LC_ALL=C.UTF-8", "ansible-playbook", "-i", tmp_path / "hosts.json"]
        words += ["-e", f"package={packages('bookworm')}", CHECKOUT / "examples/ansible/ovenbird.yaml"]
        subprocess.run(words, stdin=subprocess.DEVNULL, check=True, timeout=600)
        for name, host in hosts.items():
            assert host["tunnel_address"] in site[name].do("ovs-vsctl", "get", "open", ".", "external_ids:ovn-encap-ip")
    finally:
        site.remove()
