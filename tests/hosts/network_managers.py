"""Typical single-NIC configurations of network managers, and a hosting provider's network to test them against."""

import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

ADDRESS = f"{UNDERLAY}.1"
GATEWAY = f"{UNDERLAY}.254"
REMOTE = "10.99.0.53"
"""The DNS server and the client. They are off-link, so both need the host's default route."""
DOMAIN = "provider.test"
LEASE_S = 120
"""dnsmasq's minimum."""

# Two images hold all managers: ifupdown conflicts with ifupdown2, and resolvconf with systemd-resolved.
_WITH_RESOLVCONF = ("ifupdown", "isc-dhcp-client", "dhcpcd-base", "resolvconf", "network-manager")
_WITH_RESOLVED = ("ifupdown2", "isc-dhcp-client", "netplan.io", "systemd-resolved")
_UNITS = {
    "networking.service",
    "NetworkManager.service",
    "NetworkManager-wait-online.service",
    "resolvconf.service",
    "systemd-networkd.service",
    "systemd-networkd.socket",
    "systemd-resolved.service",
}
_NOT_NEEDED = ("bird.service", "ovn-central.service", "ovn-host.service")
"""These units would only slow down each boot."""
_STUB = "/run/systemd/resolve/stub-resolv.conf"


@dataclass(frozen=True, slots=True, kw_only=True)
class Manager:
    """One configuration of one network manager."""

    packages: tuple[str, ...]
    units: tuple[str, ...]
    """The units of other managers are masked."""
    files: Mapping[str, str]
    links: Mapping[str, str] = field(default_factory=dict)
    absent: tuple[str, ...] = ()
    """Programs of the image that are hidden on this host."""
    reapply: tuple[str, ...]
    """Shell commands that reapply the configuration."""
    failing: tuple[str, ...] = ()
    """The commands in `reapply` that fail while the address is on a bridge; see docs/how-to/host-network.md."""
    uses_dhcp: bool

    def root(self, release: str) -> Path:
        """Return the root file system."""
        return root_with_all(release, *self.packages)

    def configure(self, machine: Machine) -> None:
        """Write the configuration to the disk of a machine that is powered off."""
        machine.place("/etc/systemd/network/eth0.network").unlink()
        for unit in (*_UNITS.difference(self.units), *_NOT_NEEDED):
            machine.place(f"/etc/systemd/system/{unit}").symlink_to("/dev/null")
        for path, text in self.files.items():
            machine.write(path, text)
            machine.place(path).chmod(0o600 if "netplan" in path or "system-connections" in path else 0o644)
        for path, target in self.links.items():
            machine.place(path).symlink_to(target)
        for path in self.absent:
            os.mknod(machine.place(path), stat.S_IFCHR)  # a whiteout of overlayfs


def _interfaces(*, uses_dhcp: bool) -> dict[str, str]:
    static = f"static\n address {ADDRESS}/24\n gateway {GATEWAY}\n dns-nameservers {REMOTE}\n dns-search {DOMAIN}"
    eth0 = f"auto eth0\niface eth0 inet {'dhcp' if uses_dhcp else static}\n"
    return {"/etc/network/interfaces": f"auto lo\niface lo inet loopback\n{eth0}"}


def _ifupdown(*, uses_dhcp: bool, absent: tuple[str, ...] = (), restart_fails: bool = False) -> Manager:
    return Manager(
        packages=_WITH_RESOLVCONF,
        units=("networking.service", "resolvconf.service"),
        files=_interfaces(uses_dhcp=uses_dhcp),
        links={"/etc/resolv.conf": "/run/resolvconf/resolv.conf"},
        absent=absent,
        reapply=("systemctl restart networking",),
        failing=("systemctl restart networking",) if restart_fails else (),
        uses_dhcp=uses_dhcp,
    )


def _ifupdown2(*, uses_dhcp: bool) -> Manager:
    resolv_conf = "" if uses_dhcp else f"nameserver {REMOTE}\nsearch {DOMAIN}\n"
    return Manager(
        packages=_WITH_RESOLVED,
        units=("networking.service",),
        files={**_interfaces(uses_dhcp=uses_dhcp), "/etc/resolv.own": resolv_conf},
        links={"/etc/resolv.conf": "resolv.own"},  # systemd-nspawn would overwrite a regular file at each boot
        absent=("/usr/sbin/resolvconf",),
        reapply=("ifreload -a", "systemctl restart networking"),
        uses_dhcp=uses_dhcp,
    )


def _with_networkd(path: str, text: str, *reapply: str, uses_dhcp: bool) -> Manager:
    wait_online = "systemd-networkd-wait-online.service"
    return Manager(
        packages=_WITH_RESOLVED,
        units=("systemd-networkd.service", "systemd-networkd.socket", "systemd-resolved.service"),
        files={path: text},
        links={
            "/etc/resolv.conf": _STUB,
            f"/etc/systemd/system/network-online.target.wants/{wait_online}": f"/lib/systemd/system/{wait_online}",
        },
        reapply=reapply,
        uses_dhcp=uses_dhcp,
    )


def _networkd(*, uses_dhcp: bool, match: str = "Name=eth0") -> Manager:
    static = f"Address={ADDRESS}/24\nGateway={GATEWAY}\nDNS={REMOTE}\nDomains={DOMAIN}\n"
    dhcp = "DHCP=ipv4\n[DHCPv4]\nUseDomains=yes\n"
    path = "/etc/systemd/network/50-wired.network"
    return _with_networkd(
        path,
        f"[Match]\n{match}\n[Network]\n{dhcp if uses_dhcp else static}",
        f"touch {path} && networkctl reload",
        "networkctl reconfigure eth0",
        "systemctl restart systemd-networkd systemd-resolved",
        uses_dhcp=uses_dhcp,
    )


def _netplan(*, uses_dhcp: bool) -> Manager:
    static = (
        f"addresses: [{ADDRESS}/24], routes: [{{to: default, via: {GATEWAY}}}], "
        f"nameservers: {{addresses: [{REMOTE}], search: [{DOMAIN}]}}"
    )
    dhcp = "dhcp4: true, dhcp4-overrides: {use-domains: true}"
    text = f"network: {{version: 2, ethernets: {{eth0: {{{dhcp if uses_dhcp else static}}}}}}}\n"
    manager = _with_networkd("/etc/netplan/50-wired.yaml", text, "netplan apply", uses_dhcp=uses_dhcp)
    return replace(manager, links={**manager.links, "/usr/local/bin/udevadm": "/bin/true"})  # containers have no udev


def _network_manager(*, uses_dhcp: bool) -> Manager:
    static = f"method=manual\naddress1={ADDRESS}/24,{GATEWAY}\ndns={REMOTE}\ndns-search={DOMAIN}\n"
    profile = "[connection]\nid=wired\ntype=ethernet\ninterface-name=eth0\n[ipv4]\n"
    return Manager(
        packages=_WITH_RESOLVCONF,
        units=("NetworkManager.service", "NetworkManager-wait-online.service"),
        files={
            "/etc/NetworkManager/system-connections/wired": profile + ("method=auto\n" if uses_dhcp else static),
            "/etc/NetworkManager/conf.d/no-eth1.conf": "[keyfile]\nunmanaged-devices+=interface-name:eth1\n",
        },
        absent=("/usr/sbin/resolvconf",),
        reapply=("nmcli device reapply eth0", "nmcli connection up wired", "systemctl restart NetworkManager"),
        failing=("nmcli connection up wired",) if uses_dhcp else (),
        uses_dhcp=uses_dhcp,
    )


MANAGERS = {
    "ifupdown-static": _ifupdown(uses_dhcp=False, restart_fails=True),
    "ifupdown-dhclient": _ifupdown(uses_dhcp=True),
    "ifupdown-udhcpc": _ifupdown(uses_dhcp=True, absent=("/usr/sbin/dhclient",), restart_fails=True),
    "ifupdown-dhcpcd": replace(  # the default on Debian 13: dhcpcd writes resolv.conf
        _ifupdown(uses_dhcp=True, absent=("/usr/sbin/dhclient", "/usr/sbin/udhcpc", "/usr/sbin/resolvconf")),
        units=("networking.service",),
        links={},
    ),
    "ifupdown2-static": _ifupdown2(uses_dhcp=False),
    "ifupdown2-dhclient": _ifupdown2(uses_dhcp=True),
    "networkd-static": _networkd(uses_dhcp=False),
    "networkd-wildcard": _networkd(uses_dhcp=False, match="Type=ether\nName=!eth1"),
    "networkd-dhcp": _networkd(uses_dhcp=True),
    "netplan-static": _netplan(uses_dhcp=False),
    "netplan-dhcp": _netplan(uses_dhcp=True),
    "nm-static": _network_manager(uses_dhcp=False),
    "nm-dhcp": _network_manager(uses_dhcp=True),
}


@dataclass(frozen=True, slots=True)
class Lease:
    """A lease in the DHCP server's file. A renewed lease compares equal."""

    address: str
    client_id: str
    expires_s: int = field(compare=False)


class Provider:
    """The default gateway, with a DHCP server, and a DNS server and a client behind it."""

    def __init__(self, wires: Wires, directory: Path) -> None:
        self._wires = wires
        self._leases = directory / "leases"
        self._log = directory / "dnsmasq.log"
        self._queries = 0

    @contextmanager
    def serving(self) -> Iterator[Provider]:
        """Run dnsmasq."""
        self._wires.add_underlay_address(GATEWAY)
        for words in (f"ip address replace {REMOTE}/32 dev lo", "ip link set lo up"):
            assert self._wires.outside(*words.split()).returncode == 0
        # With the default, the gateway would answer ARP requests for the off-link address.
        assert self._wires.outside("sysctl", "net.ipv4.conf.all.arp_ignore=1").returncode == 0
        server = self._wires.start_outside(
            self._log,
            *("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--no-ping"),
            *(f"--address=/{DOMAIN}/{REMOTE}", "--local=/#/", f"--dhcp-leasefile={self._leases}"),
            *(f"--dhcp-range={UNDERLAY}.100,{UNDERLAY}.199,{LEASE_S}", "--dhcp-authoritative"),
            *(f"--dhcp-option=option:dns-server,{REMOTE}", f"--dhcp-option=option:domain-name,{DOMAIN}"),
            *("--dhcp-option=option:mtu,1450", "--no-dhcp-interface=outer"),
        )
        try:
            eventually_sync(self._leases.exists, within_s=10)
            yield self
        finally:
            server.kill()
            server.wait()

    def lease(self) -> Lease:
        """Return the only lease that has not expired. The file is empty while dnsmasq rewrites it."""
        (row,) = eventually_sync(lambda: self._leases.read_text(encoding="ascii").splitlines(), within_s=3)
        expires_s, _mac, address, _hostname, client_id = row.split()
        return Lease(address, client_id, int(expires_s))

    def reaches(self, address: str) -> bool:
        """Return whether the off-link client can ping an address."""
        return self._wires.outside("ping", "-c", "1", "-W", "1", "-I", REMOTE, address).returncode == 0

    def is_resolver_of(self, machine: Machine) -> bool:
        """Return whether a machine resolves an uncached name that needs the search domain."""
        self._queries += 1
        return REMOTE in machine.run("timeout", "3", "getent", "ahostsv4", f"name{self._queries}").stdout
