"""A host with one NIC stays reachable and resolves names under each network manager, from `init` to uninstallation."""

import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.hosts.machine import Machine, reboot
from tests.hosts.network_managers import ADDRESS, LEASE_S, MANAGERS, Lease, Manager, Provider
from tests.hosts.trio import HEALTHY_S
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

from ovenbird.host.host_network.move import UNDERLAY_MOVED

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]


@dataclass(frozen=True, slots=True)
class Server:
    """A rented server."""

    machine: Machine
    manager: Manager
    provider: Provider
    address: str
    lease: Lease | None
    """The lease that the network manager obtained."""

    def links(self) -> list[str]:
        """Return the links that have the server's address."""
        shown = self.machine.do("ip", "-oneline", "address", "show", "to", self.address)
        return [line.split()[1] for line in shown.splitlines()]

    def await_online(self, *, on: str = "") -> None:
        """Wait until the server is reachable and resolves names. With `on`, only that link may have its address."""

        def is_online() -> bool:
            assert not on or self.links() == [on], self.links()
            assert self.provider.reaches(self.address), self.machine.do("ip", "route")
            assert self.provider.is_resolver_of(self.machine), self.machine.do("cat", "/etc/resolv.conf")
            return True

        eventually_sync(is_online, within_s=15, every_s=0.5)

    def await_healthy(self) -> None:
        """Wait until Ovenbird is healthy and the host is online through the provider bridge."""

        def is_healthy() -> bool:
            return self.machine.ask("status").get("verdict") == "healthy"

        self.await_online(on="br-ext")
        eventually_sync(is_healthy, within_s=HEALTHY_S, every_s=2)

    def reboot(self) -> None:
        """Reboot; no unit that waits for the network may time out."""
        reboot([self.machine])
        failed = self.machine.do("systemctl", "--failed", "--plain", "--no-legend")
        assert "wait-online" not in failed
        assert "networking" not in failed


@pytest.fixture
def server(request: pytest.FixtureRequest, package: Path, tmp_path: Path) -> Iterator[Server]:
    """A server that is online, with the package installed."""
    manager, release = MANAGERS[request.param], request.config.getoption("--release")
    with closing(Wires()) as wires, Provider(wires, tmp_path).serving() as provider:
        machine = Machine("h1", 1, manager.root(release), tmp_path / "h1", wires, installed=package)
        try:
            manager.configure(machine)
            machine.boot()
            lease = eventually_sync(provider.lease, within_s=10) if manager.uses_dhcp else None
            made = Server(machine, manager, provider, lease.address if lease else ADDRESS, lease)
            made.await_online(on="eth0")
            yield made
        finally:
            if not machine.is_off:
                print(machine.run("journalctl", "--lines=300").stdout)  # noqa: T201 - shown if the test fails
            machine.remove()


@pytest.mark.parametrize("server", MANAGERS, indirect=True)
def test_host_network_survives_init_reapply_reboot_and_uninstall(server: Server) -> None:
    machine = server.machine
    machine.do("ovenbird", "init", "--uplink", "ext=eth0", timeout_s=180)
    server.await_healthy()
    if server.manager.uses_dhcp:
        _outlast_the_lease_without_the_agent(server)

    for command in server.manager.reapply:
        done = machine.run("sh", "-c", command, timeout_s=120)
        assert done.ok or command in server.manager.failing, done.stderr
        server.await_online(on="br-ext")
    server.await_healthy()

    server.reboot()
    server.await_healthy()

    machine.do("apt-get", "remove", "--yes", "ovenbird", timeout_s=300)
    server.await_online()
    machine.do("apt-get", "purge", "--yes", "ovenbird", timeout_s=300)
    server.await_online()
    server.reboot()
    server.await_online(on="eth0")
    assert server.lease is None or server.provider.lease() == server.lease


@pytest.mark.parametrize("server", ["networkd-dhcp"], indirect=True)
def test_network_manager_that_finishes_after_the_agent_has_started_does_not_time_out(server: Server) -> None:
    # systemd-networkd finishes when it has its link-local address, and only if it still has the leased one.
    slow = server.machine.path("/etc/systemd/network/50-wired.network.d/slow.conf")
    slow.parent.mkdir()
    slow.write_text("[Network]\nIPv6DuplicateAddressDetection=7\n")
    server.machine.do("ovenbird", "init", "--uplink", "ext=eth0", timeout_s=180)

    server.reboot()

    server.await_healthy()
    assert server.machine.do("systemctl", "is-active", "systemd-networkd-wait-online").strip() == "active"


@pytest.mark.parametrize("server", ["ifupdown-static", "ifupdown-dhcpcd", "networkd-dhcp", "nm-dhcp"], indirect=True)
def test_network_manager_owns_the_interface_again_after_a_rollback(server: Server) -> None:
    machine = server.machine
    machine.do("nft", 'table inet test { chain input { type filter hook input priority 0; iifname "br-ext" drop; }; }')
    machine.do("systemd-run", "ovenbird", "init", "--uplink", "ext=eth0")
    eventually_sync(lambda: UNDERLAY_MOVED in machine.do("journalctl", "--unit=ovenbird"), within_s=60, every_s=1)
    machine.do("systemctl", "stop", "ovenbird")

    eventually_sync(lambda: server.links() == ["eth0"], within_s=60, every_s=1)
    server.await_online(on="eth0")
    eventually_sync(lambda: not machine.run("systemctl", "is-active", "ovenbird-dhcp-eth0").ok, within_s=5)
    if server.manager.uses_dhcp:
        first = server.provider.lease()
        eventually_sync(lambda: server.provider.lease().expires_s > first.expires_s, within_s=LEASE_S, every_s=1)
        server.await_online(on="eth0")

    machine.do("systemctl", "start", "ovenbird")
    server.await_online(on="br-phy")  # the userspace datapath needs a bridge for its tunnels
    assert server.lease is None or server.provider.lease() == server.lease


@pytest.mark.parametrize("server", ["ifupdown-static"], indirect=True)
def test_host_network_with_a_lease_of_an_unknown_client_is_refused(server: Server) -> None:
    change = f"ip address change {server.address}/24 dev eth0 valid_lft 900 preferred_lft 900"
    server.machine.do(*change.split())

    done = server.machine.run("ovenbird", "init", "--uplink", "ext=eth0", timeout_s=180)

    assert not done.ok
    assert "DHCP" in done.stderr
    assert not server.machine.read("/var/lib/ovenbird/cluster.yaml")
    server.await_online(on="eth0")


def _outlast_the_lease_without_the_agent(server: Server) -> None:
    server.machine.do("systemctl", "stop", "ovenbird")
    first = server.provider.lease()
    mtu = server.machine.read("/sys/class/net/eth0/mtu")
    # A manager's client that receives no replies still extends the lease once, with its broadcast before the expiry.
    beyond_s = first.expires_s + LEASE_S * 7 // 8

    def is_renewed() -> bool:
        if (lease := server.provider.lease()) != server.lease:
            pytest.fail(f"{server.lease} became {lease}")
        if not server.provider.reaches(server.address):
            pytest.fail("the host is unreachable")
        return time.time() > first.expires_s + 10 and lease.expires_s > beyond_s + 5

    eventually_sync(is_renewed, within_s=LEASE_S, every_s=2)
    server.await_online()
    assert server.machine.read("/sys/class/net/eth0/mtu") == mtu
    server.machine.do("systemctl", "start", "ovenbird")
    server.await_online(on="br-ext")
