"""Incus and Neutron on a hand-built OVN with TLS, configured as their guides do, behind one interface.

h1 runs the databases and is not a chassis. h2 and h3 are the gateways, and run the guests.
"""

import json
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path

from tests.hosts import hand_built
from tests.hosts.incus import form_cluster, incus, restart_incus
from tests.hosts.manual import ManualMachines
from tests.hosts.neutron import Neutron, boot_server

DATABASES, CHASSIS = ("h1",), ("h2", "h3")
PUBLIC = "172.16.0.21"
_HOST = """
printf '[Match]\\nName=br-under\\n[Network]\\nAddress=%s/24\\n' $1 > /etc/systemd/network/br-under.network
printf '[Match]\\nName=eth1\\n[Network]\\nLinkLocalAddressing=no\\n' > /etc/systemd/network/eth1.network
printf 'net.ipv4.conf.eth0.%s=1\\n' arp_ignore rp_filter > /etc/sysctl.d/underlay.conf
systemctl mask systemd-networkd-wait-online
ip link set eth1 up
ovs-vsctl add-br $2 -- set Bridge $2 datapath_type=netdev protocols=OpenFlow13 -- add-port $2 eth1
ovs-vsctl set Open . external_ids:ovn-chassis-mac-mappings=\\"UPLINK:0e:00:00:00:00:0${1##*.}\\" \
    external_ids:ovn-remote-probe-interval=60000 external_ids:ovn-openflow-probe-interval=60 \
    external_ids:ovn-monitor-all=true
ovs-vsctl set-manager ptcp:6640:127.0.0.1
"""
_NEUTRON_GATEWAY = (
    "external_ids:ovn-bridge-mappings=UPLINK:br-ex",
    "external_ids:ovn-cms-options=enable-chassis-as-gw",
)


@dataclass(frozen=True)
class Guest:
    """A running instance."""

    name: str
    host: str
    address: str
    namespace: Path


class Cloud(ABC):
    """A cloud manager with one network behind a router."""

    bridge: str
    """The provider bridge."""

    def __init__(self, site: ManualMachines) -> None:
        self.site = site

    def install(self) -> None:
        """Start OVN and the manager on the running machines, and create the network."""
        hand_built.start_ovn(self.site, DATABASES, CHASSIS, has_tls=True)
        for name in CHASSIS:
            self.site[name].do("sh", "-ec", _HOST, "sh", self.site[name].address, self.bridge)
        self._install()

    def _old_remote(self, database: str) -> str:
        return hand_built.remotes(self.site, DATABASES, database, has_tls=True)

    @abstractmethod
    def _install(self) -> None: ...

    @abstractmethod
    def launch(self, name: str, host: str) -> Guest:
        """Start a guest."""

    @abstractmethod
    def delete(self, guest: Guest) -> None:
        """Delete a guest."""

    @abstractmethod
    def publish(self, guest: Guest) -> None:
        """Make a guest answer at `PUBLIC`."""

    @abstractmethod
    def adopt(self) -> None:
        """Follow the manual until Ovenbird manages all hosts."""

    @abstractmethod
    def connect(self) -> None:
        """Follow the manual to connect the manager to Ovenbird's databases, after an adoption or a recovery."""

    @abstractmethod
    def stop(self) -> None:
        """Stop the manager, but not its guests."""

    @abstractmethod
    def is_running(self) -> bool:
        """Return whether any process of the manager runs."""


class IncusCloud(Cloud):
    """A cluster of two members. Its uplink is a plain interface, which Incus puts into a bridge named after its ID."""

    PAGE = "how-to/incus.md"
    bridge = "incusovn1"

    def _install(self) -> None:
        site = self.site
        form_cluster(site)
        files = zip(("client_key", "client_cert", "ca_cert"), hand_built.keys_of("h3"), strict=True)
        keys = " ".join(f'network.ovn.{name}="$(cat {path})"' for name, path in files)
        incus(site, f"config set network.ovn.northbound_connection={self._old_remote('nb')} {keys}")
        for name in CHASSIS:
            incus(site, f"network create UPLINK --type=physical parent=eth1 --target {name}")
        addresses = f"ipv4.gateway=172.16.0.254/24 ipv4.ovn.ranges=172.16.0.50-172.16.0.59 ipv4.routes={PUBLIC}/32"
        incus(site, f"network create UPLINK --type=physical {addresses}")
        addresses = "ipv4.address=192.168.60.1/24 ipv4.nat=true ipv6.address=none"
        incus(site, f"network create inner --type=ovn network=UPLINK {addresses}")

    def launch(self, name: str, host: str) -> Guest:
        incus(self.site, f"launch small {name} --network inner --target {host}")
        pid = json.loads(incus(self.site, f"query /1.0/instances/{name}/state"))["pid"]
        # The userspace datapath cannot handle the incomplete checksums of a veth.
        self.site[host].do("nsenter", "--target", str(pid), "--net", "ethtool", "-K", "eth0", "tx", "off")
        address = incus(self.site, f"config get {name} volatile.eth0.last_state.ip_addresses").strip()
        return Guest(name, host, address, self.site[host].path(f"/proc/{pid}/ns/net"))

    def delete(self, guest: Guest) -> None:
        incus(self.site, f"delete --force {guest.name}")

    def publish(self, guest: Guest) -> None:
        incus(self.site, f"network forward create inner {PUBLIC} target_address={guest.address}")

    def adopt(self) -> None:
        self.site.follow(self.PAGE, "Adopt an existing installation")

    def connect(self) -> None:
        for name in CHASSIS:  # a member finishes starting only when the cluster's database has a leader
            self.site[name].do("systemctl", "start", "--no-block", "incus.service")
        self.site.follow(self.PAGE, "Connect Incus", only_on="h1")
        self.site.copy("h1", "h2", "/etc/ovn/clients/incus", "/etc/ovn/incus-ovn.sh")
        self.site.follow(self.PAGE, "Connect Incus", only_on="h2")
        for name in CHASSIS:
            restart_incus(self.site, name)

    def stop(self) -> None:
        for name in CHASSIS:
            self.site[name].do("systemctl", "stop", "incus.service", timeout_s=400)

    def is_running(self) -> bool:
        return any(self.site[name].run("systemctl", "is-active", "incus.service").ok for name in CHASSIS)


class NeutronCloud(Cloud):
    """One server on the machine ctl, which is not a member of the cluster."""

    PAGE = "how-to/neutron.md"
    bridge = "br-ex"

    @property
    def _neutron(self) -> Neutron:
        return Neutron(self.site["ctl"])

    def _install(self) -> None:
        for name in CHASSIS:
            self.site[name].do("ovs-vsctl", "set", "Open", ".", *_NEUTRON_GATEWAY)
        neutron = boot_server(self.site)
        hand_built.issue_certificate(self.site, "ctl")
        neutron.machine.do("chown", "-R", "neutron:", hand_built.PKI)
        files = dict(zip(("private_key", "certificate", "ca_cert"), hand_built.keys_of("ctl"), strict=True))
        with neutron.machine.path("/etc/neutron/plugins/ml2/ml2_conf.ini").open("a") as settings:
            for database in ("nb", "sb"):
                values = {"connection": self._old_remote(database), **files}
                settings.writelines(f"ovn_{database}_{name} = {value}\n" for name, value in values.items())
        neutron.restart()
        neutron.create_networks()

    def launch(self, name: str, host: str) -> Guest:
        address = self._neutron.start_instance(name, "inner", self.site[host])["fixed_ips"][0]["ip_address"]
        return Guest(name, host, address, self.site[host].path(f"/run/netns/{name}"))

    def delete(self, guest: Guest) -> None:
        self.site[guest.host].do("ovs-vsctl", "del-port", f"tap{guest.name}")
        self._neutron.call("DELETE", f"ports/{self._neutron.id_of('port', guest.name)}")

    def publish(self, guest: Guest) -> None:
        outer, port = self._neutron.id_of("network", "outer"), self._neutron.id_of("port", guest.name)
        self._neutron.create("floatingip", floating_network_id=outer, floating_ip_address=PUBLIC, port_id=port)

    def adopt(self) -> None:
        self.stop()
        self.site.follow("how-to/adopt.md", "Steps")

    def connect(self) -> None:
        self.site.follow(self.PAGE, "Steps", only_on="h1")
        self.site.copy("h1", "ctl", "/etc/ovn/clients/neutron", "/etc/ovn/neutron-ovn.conf")
        self.site.follow(self.PAGE, "Steps", only_on="ctl")
        self._neutron.restart()

    def stop(self) -> None:
        self._neutron.stop()

    def is_running(self) -> bool:
        return self.site["ctl"].run("pgrep", "--full", "neutron-server").ok
