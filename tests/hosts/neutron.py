"""Debian's Neutron on a machine of its own, without Keystone, Nova or a message bus."""

import json
from typing import Any

from tests.hosts import foreign_routers
from tests.hosts.machine import Machine
from tests.hosts.manual import ManualMachines
from tests.hosts.wires import OUTSIDE
from tests.waiting import eventually_sync

_FILES = {
    "/etc/neutron/neutron.conf": """
[DEFAULT]
bind_host = 127.0.0.1
auth_strategy = noauth
api_paste_config = /etc/neutron/api-paste.ini
core_plugin = ml2
service_plugins = ovn-router
transport_url = fake:/
api_workers = 1
rpc_workers = 0
rpc_state_report_workers = 0
dhcp_agent_notification = false
notify_nova_on_port_status_changes = false
notify_nova_on_port_data_changes = false
state_path = /var/lib/neutron
[oslo_concurrency]
lock_path = /var/lib/neutron
[database]
connection = mysql+pymysql://neutron@localhost/neutron?unix_socket=/run/mysqld/mysqld.sock
""",
    "/etc/neutron/plugins/ml2/ml2_conf.ini": """
[ml2]
mechanism_drivers = ovn
type_drivers = flat,vlan,geneve
tenant_network_types = geneve
extension_drivers = port_security
[ml2_type_geneve]
vni_ranges = 1:1000
max_header_size = 38
[ml2_type_vlan]
network_vlan_ranges = UPLINK
[ovn]
ovn_metadata_enabled = true
""",
}
_OPTIONS = tuple(f"--config-file={name}" for name in _FILES)
_DATABASE = "create database neutron character set utf8mb3; create user neutron@localhost;"
_PLUG = """
ip netns add $1
ip link add tap$1 up type veth peer name eth0 address $3 mtu 1400 netns $1
ip netns exec $1 ethtool -K eth0 tx off
ip -n $1 link set eth0 up
ip -n $1 address add $4/24 dev eth0
ip -n $1 route add default via ${4%.*}.1
ovs-vsctl add-port br-int tap$1 -- set Interface tap$1 external_ids:iface-id=$2
"""


class Neutron:
    """The server and its API."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine

    def configure(self) -> None:
        """Write everything but the connection to OVN, and create the SQL database."""
        for name, text in _FILES.items():
            self.machine.path(name).parent.mkdir(parents=True, exist_ok=True)
            self.machine.path(name).write_text(text)
        self.machine.do("mariadb", "--execute", f"{_DATABASE} grant all on neutron.* to neutron@localhost")
        self.machine.do("neutron-db-manage", *_OPTIONS, "upgrade", "heads", timeout_s=900)

    def stop(self) -> None:
        """Stop the server if it runs."""
        self.machine.run("systemctl", "stop", "api")

    def restart(self) -> None:
        """Start the server as its own user, and wait until it responds."""
        self.stop()
        unit = ("--collect", "--property=TimeoutStopSec=3", "--uid=neutron", "--unit=api")
        self.machine.do("systemd-run", *unit, "neutron-server", *_OPTIONS)
        eventually_sync(lambda: self.call("GET", "agents")["agents"], within_s=120, every_s=2)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Send a request that must succeed."""
        data = () if body is None else ("--json", json.dumps(body))
        url = f"http://127.0.0.1:9696/v2.0/{path}"
        words = ("curl", "--silent", "--fail-with-body", "--max-time", "150", "--request", method, *data, url)
        return json.loads(self.machine.do(*words, timeout_s=180) or "{}")

    def create(self, kind: str, **fields: object) -> Any:
        """Create a resource. `__` in a field name stands for a colon."""
        body = {"project_id": "p", **{name.replace("__", ":"): value for name, value in fields.items()}}
        return self.call("POST", f"{kind.replace('_', '-')}s", {kind: body})[kind]

    def id_of(self, kind: str, name: str) -> str:
        """Return the ID of a resource."""
        (found,) = self.call("GET", f"{kind}s?name={name}")[f"{kind}s"]
        return str(found["id"])

    def create_networks(self) -> str:
        """Create the router "edge" between the networks "inner" and "outer", and return the ID of the latter."""
        provider = {"provider__network_type": "flat", "provider__physical_network": "UPLINK"}
        outer = self.create("network", name="outer", router__external=True, **provider)["id"]
        pool = [{"start": "172.16.0.20", "end": "172.16.0.49"}]
        addresses = {"cidr": "172.16.0.0/24", "gateway_ip": OUTSIDE, "allocation_pools": pool, "enable_dhcp": False}
        self.create("subnet", network_id=outer, ip_version=4, **addresses)
        inner = self.create("network", name="inner")["id"]
        subnet = self.create("subnet", network_id=inner, ip_version=4, cidr="192.168.50.0/24")["id"]
        gateway = {"network_id": outer, "external_fixed_ips": [{"ip_address": "172.16.0.20"}]}
        router = self.create("router", name="edge", external_gateway_info=gateway)["id"]
        self.call("PUT", f"routers/{router}/add_router_interface", {"subnet_id": subnet})
        return str(outer)

    def start_instance(self, name: str, network: str, host: Machine) -> Any:
        """Bind a port to a host, connect a namespace to it as Nova would a VM, and return the port."""
        # Neutron refuses the binding until it has processed the event of a new chassis.
        eventually_sync(lambda: self.call("GET", f"agents?host={host.name}")["agents"], within_s=60, every_s=1)
        binding = {"device_owner": "compute:nova", "device_id": name, "binding__host_id": host.name}
        port = self.create("port", name=name, network_id=self.id_of("network", network), **binding)
        rule = {"security_group_id": port["security_groups"][0], "direction": "ingress", "protocol": "icmp"}
        if not self.call("GET", "security-group-rules?protocol=icmp")["security_group_rules"]:
            self.create("security_group_rule", **rule)
        host.do("sh", "-ec", _PLUG, "sh", name, port["id"], port["mac_address"], port["fixed_ips"][0]["ip_address"])
        eventually_sync(
            lambda: self.call("GET", f"ports/{port['id']}")["port"]["status"] == "ACTIVE", within_s=60, every_s=1
        )
        return port


def boot_server(site: ManualMachines) -> Neutron:
    """Boot the machine ctl, and configure Neutron on it."""
    others = ("haproxy", "bird", "openvswitch-switch", "ovn-central", "ovn-host", "incus-startup")
    site.boot_new("ctl", root=foreign_routers.root(), masked=others)
    neutron = Neutron(site["ctl"])
    neutron.configure()
    return neutron
