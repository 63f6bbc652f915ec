"""The hosts, routers and traffic of one lab of the table. Each router has every service that its uplink allows."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from ovenbird_lab.drill.connections.traffic import PORT
from ovenbird_lab.drill.guarantees import table
from ovenbird_lab.drill.guarantees.table import DISTRIBUTED, FOREIGN, MODES, ROUTERS, Layout
from ovenbird_lab.drill.load.load import Place, Stream
from ovenbird_lab.drill.load.probe import UDP_PORT
from ovenbird_lab.drill.load.testbed import document, stream
from ovenbird_lab.lab.spec import parse
from ovenbird_lab.lab.topology import ACTIVE_BACKUP, OUTSIDE, PHYSNET, RAFT, ROUTED_PHYSNET, LabSpec

EXTERNAL, VLAN_ID = "public", 100
NEXT_HOP, NEXT_HOP6, BEHIND_BGP = "172.16.0.254", "2001:db8::fe", "192.0.2.2"
"""The active-active router sends its client's packets to even IPv4 addresses through its first gateway port."""
DISTRIBUTED_ADDRESS = "172.16.0.9"
BYSTANDER = "bystander"
"""A workload on the gateway that fails, if that has all roles. Its traffic is not measured."""
_ALL_ROLES = ("central", "gateway", "compute")
_HOSTS: dict[str, dict[str, tuple[str, ...]]] = {
    table.DEDICATED: {"c1": ("central",), "g1": ("gateway",), "g2": ("gateway",), "n1": ("compute",)},
    table.THREE: dict.fromkeys(("h1", "h2", "h3"), _ALL_ROLES),
    table.TWO: dict.fromkeys(("h1", "h2"), _ALL_ROLES),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Tenant:
    """One router with its network, its two workloads and its external addresses."""

    router: str
    number: int
    client: str
    """The workload that uses SNAT. It is also the target of the load balancers."""
    server: str
    """The workload with the floating IP."""
    address: str
    floating_ip: str
    balancer: str


TENANTS = {
    router: Tenant(
        router=router,
        number=number,
        client=f"client{number}",
        server=f"server{number}",
        address=f"172.16.0.{number}0",
        floating_ip=f"172.16.0.{number}1",
        balancer=f"172.16.0.{number}2",
    )
    for number, router in enumerate(ROUTERS, 1)
}


class Testbed:
    """What is built for one layout."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        self._hosts = _HOSTS[layout.hosts]
        self.gateways = [name for name, roles in self._hosts.items() if "gateway" in roles]
        self.victim, self.other = self.gateways[:2]
        self.compute = list(self._hosts)[-1]
        self.is_routed = layout.uplink == table.BGP
        """A routed network has neither IPv6 nor distributed floating IPs."""
        self._physnet = ROUTED_PHYSNET if self.is_routed else PHYSNET
        self._vlan = {"vlan": VLAN_ID} if layout.uplink == table.VLAN else {}
        self.targets = {"snat": BEHIND_BGP} if self.is_routed else {"snat": NEXT_HOP, "ipv6": NEXT_HOP6}
        """Outbound service -> an address of the upstream host."""

    def lab_spec(self, name: str) -> LabSpec:
        """Return the lab. Its hold-down is short, because each event waits for the gateway's return."""
        nodes = []
        for host, roles in self._hosts.items():
            bond = "ovs" if self.layout.uplink == table.BOND and roles != ("central",) else ""
            nodes.append({"name": host, "roles": roles, "uplink": not self.is_routed, "bond": bond})
        addresses = [f"{address}/{64 if ':' in address else 24}" for address in self.targets.values()]
        return parse(
            {
                "name": name,
                "nodes": nodes,
                "outside": [{"address": address, **self._vlan} for address in addresses],
                "routed": self.is_routed,
                "tunnel_network": "10.97.0.0/24" if self.layout.has_tunnel_network else "",
                "databases": ACTIVE_BACKUP if self.layout.hosts == table.TWO else RAFT,
                "gateways": {"hold_down_s": 1, "longest_hold_down_s": 1},
            }
        )

    def documents(self) -> Iterator[dict[str, Any]]:
        """Yield the declared objects."""
        spec = {"physnet": self._physnet, "cidr": "172.16.0.0/24", "gateway": NEXT_HOP, **self._vlan}
        spec |= self._ipv6(cidr6="2001:db8::/64", gateway6=NEXT_HOP6)
        yield document("ExternalNetwork", EXTERNAL, spec | {"pool": ["172.16.0.2-172.16.0.49"]})
        for mode in MODES:
            yield from self._tenant_documents(TENANTS[mode])
        if not self.is_routed:
            yield document("Port", DISTRIBUTED, {"network": "net1"})
            spec = {"network": EXTERNAL, "port": DISTRIBUTED, "address": DISTRIBUTED_ADDRESS, "distributed": True}
            yield document("FloatingIP", DISTRIBUTED, spec)
        if self.layout.hosts != table.DEDICATED:
            yield document("Network", BYSTANDER, {"cidr": "192.168.9.0/24"})
            yield document("Port", BYSTANDER, {"network": BYSTANDER})

    def _tenant_documents(self, tenant: Tenant) -> Iterator[dict[str, Any]]:
        router, number = tenant.router, tenant.number
        external = {"network": EXTERNAL, "address": tenant.address, **self._ipv6(snat6=True)}
        yield document("Router", router, {"external": external, "gateways": {"mode": router, "failback_delay_s": 2}})
        network = {"cidr": f"192.168.{number}.0/24", "router": router, **self._ipv6(cidr6=f"fd00:{number}::/64")}
        yield document("Network", f"net{number}", network)
        for port in (tenant.client, tenant.server):
            yield document("Port", port, {"network": f"net{number}"})
        yield document(
            "FloatingIP", router, {"network": EXTERNAL, "port": tenant.server, "address": tenant.floating_ip}
        )
        for protocol, listener in (("tcp", PORT), ("udp", UDP_PORT)):
            ports = [{"port": listener, "targets": [{"port": tenant.client}]}]
            spec = {"network": EXTERNAL, "address": tenant.balancer, "protocol": protocol, "ports": ports}
            yield document("LoadBalancer", f"{protocol}{number}", spec)

    def _ipv6(self, **fields: object) -> dict[str, Any]:
        return {} if self.is_routed else fields

    def foreign_commands(self) -> list[str]:
        """Return the ovn-nbctl commands that create the foreign router, with the rows that Neutron would write."""
        tenant = TENANTS[FOREIGN]
        address6 = "" if self.is_routed else "2001:db8::5000/64"
        commands = [
            f"lr-add {FOREIGN} -- ls-add provider -- ls-add tenant",
            f"lrp-add {FOREIGN} lrp-provider 0a:00:00:00:05:fe {tenant.address}/24 {address6}",
            f"lrp-add {FOREIGN} lrp-tenant 0a:00:00:00:05:01 192.168.5.1/24 fd00:5::1/64",
            "lsp-add provider provnet -- lsp-set-type provnet localnet -- lsp-set-addresses provnet unknown",
            f"lsp-set-options provnet network_name={self._physnet}",
            f"lr-route-add {FOREIGN} 0.0.0.0/0 {NEXT_HOP}",
            f"lr-nat-add {FOREIGN} snat {tenant.address} 192.168.5.0/24",
            f"lr-nat-add {FOREIGN} dnat_and_snat {tenant.floating_ip} 192.168.5.12",
        ]
        for switch, options in (("provider", "nat-addresses=router"), ("tenant", "")):
            port = f"{switch}-router"
            commands.append(f"lsp-add {switch} {port} -- lsp-set-type {port} router -- lsp-set-addresses {port} router")
            commands.append(f"lsp-set-options {port} router-port=lrp-{switch} {options}")
        for port, host in ((tenant.client, 11), (tenant.server, 12)):
            addresses = f"0a:00:00:00:05:{host} 192.168.5.{host} fd00:5::{host}"
            commands.append(f"lsp-add tenant {port} -- lsp-set-addresses {port} '{addresses}'")
        for protocol, listener in (("tcp", PORT), ("udp", UDP_PORT)):
            commands.append(f"lb-add {protocol}5 {tenant.balancer}:{listener} 192.168.5.11:{listener} {protocol}")
            commands.append(f"lr-lb-add {FOREIGN} {protocol}5")
        for priority, gateway in enumerate(reversed(self.gateways), 1):
            commands.append(f"lrp-set-gateway-chassis lrp-provider {gateway} {priority}")
        if address6:
            commands.append(f"lr-nat-add {FOREIGN} snat 2001:db8::5000 fd00:5::/64")
        if self._vlan:
            commands.append(f"set Logical_Switch_Port provnet tag_request={VLAN_ID}")
        return commands

    def foreign_workloads(self) -> str:
        """Return the shell script that plugs the foreign router's workloads into br-int."""
        tenant = TENANTS[FOREIGN]
        return _PLUG.format(port=tenant.client, host=11) + _PLUG.format(port=tenant.server, host=12)

    def streams(self) -> Iterator[Stream]:
        """Yield one stream for each service of each router, with the name `ROUTER/SERVICE`."""
        outside = Place(OUTSIDE)
        for router, tenant in TENANTS.items():
            client, server = Place(self.compute, tenant.client), Place(self.compute, tenant.server)
            for service, address in self.targets.items():
                yield stream(f"{router}/{service}", client, outside, address)
            yield stream(f"{router}/floating-ip", outside, server, tenant.floating_ip)
            yield stream(f"{router}/load-balancer", outside, client, tenant.balancer, "udp")
        if not self.is_routed:
            yield stream(f"{DISTRIBUTED}/floating-ip", outside, Place(self.compute, DISTRIBUTED), DISTRIBUTED_ADDRESS)


_PLUG = """
ip netns add {port}
ip link add {port} up type veth peer name eth0 address 0a:00:00:00:05:{host} netns {port}
ip netns exec {port} ethtool -K eth0 tx off
ip -n {port} link set eth0 up
ip -n {port} address add 192.168.5.{host}/24 dev eth0
ip -n {port} address add fd00:5::{host}/64 dev eth0 nodad
ip -n {port} route add default via 192.168.5.1
ip -n {port} route add default via fd00:5::1
ovs-vsctl add-port br-int {port} -- set Interface {port} external_ids:iface-id={port}
"""
