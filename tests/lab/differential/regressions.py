"""Small sites in which the model, `ovenbird trace` and real packets once disagreed, with the packets that show it."""

from tests.lab.differential.reference import OUTSIDE, Packet
from tests.lab.differential.sites import FAR, PARTNER, PUBLIC, PUBLIC6, DeclaredSite, Guest, Objects, Spec

P1, P2, P3, P1_6 = "192.168.1.11", "192.168.2.12", "192.168.1.13", "2001:db8:1:0:5054:ff:fe00:11"
FLOATING, BALANCER, VIRTUAL, BEHIND = "172.16.0.181", "172.16.0.191", "192.168.1.50", "10.67.1.1"
DISTRIBUTED = {"network": "public", "port": "p3", "address": "172.16.0.182", "distributed": True}
VLAN = {"physnet": "ext"}


def router(number: int, mode: str, *, external: Spec | None = None, **fields: Spec | list[Spec]) -> Spec:
    addresses = {"address": f"172.16.0.{number}", "address6": f"2001:db8::{number}", "snat": True, "snat6": False}
    gateways = {"mode": mode, **fields.pop("gateways", {})}
    return {"external": {"network": "public", **addresses, **(external or {})}, "gateways": gateways, **fields}


def site(objects: Objects, *, net1: Spec | None = None, net2: Spec | None = None, p3: str = "running") -> DeclaredSite:
    """Return a site in which p1 and p3 are in net1, p2 is in net2, and p1 has a floating IP and a load balancer."""
    base: Objects = {
        ("ExternalNetwork", "public"): PUBLIC | PUBLIC6,
        ("ExternalNetwork", "partner"): PARTNER,
        ("Network", "net1"): {"cidr": "192.168.1.0/24", "cidr6": "2001:db8:1::/64", "router": "r1", **(net1 or {})},
        ("Network", "net2"): {"cidr": "192.168.2.0/24", "router": "r1", **(net2 or {})},
        ("FloatingIP", "fip1"): {"network": "public", "port": "p1", "address": FLOATING},
        ("LoadBalancer", "lb1"): {
            "network": "public",
            "address": BALANCER,
            "address6": "2001:db8::191",
            "protocol": "udp",
            "ports": [{"port": 80, "targets": [{"port": "p1", "target_port": 8080}]}],
        },
    }
    for number, address in enumerate((P1, P2, P3), 1):
        spec = {"network": f"net{address[8]}", "address": address, "mac": f"52:54:00:00:00:1{number}"}
        base["Port", f"p{number}"] = spec
    guests = {
        "p1": Guest(host="n1", state="running", is_serving=True),
        "p2": Guest(host="c1", state="running", is_serving=True),
        "p3": Guest(host="c1", state=p3, is_serving=True, extra=(VIRTUAL, BEHIND) * (("Port", "vip") in objects)),
    }
    return DeclaredSite({key: base.get(key, {}) | objects.get(key, {}) for key in base | objects}, guests)


ECMP_TO_ROUTER = (
    site(
        {
            ("Router", "r1"): router(1, "active-active", external={"snat6": True}),
            ("Router", "r2"): router(2, "gateway-router", external={"snat6": True}),
            ("FloatingIP", "fip1"): {"port": "p3"},
        },
        net2={"router": "r2", "cidr6": "2001:db8:2::/64"},
    ),
    Packet("p3", "2001:db8:1:0:5054:ff:fe00:13", "2001:db8::2", "tcp", 53),
)
_WEB = {("SecurityGroup", "g1"): {"in": [{"protocol": "tcp", "ports": [80]}], "out": [{"protocol": "tcp"}]}}
_ROUTED = {("Router", "r1"): router(1, "active-standby")}
LAN1, LAN2 = "172.16.0.51", "172.16.0.52"


def with_ports(base: DeclaredSite, ports: dict[str, tuple[str, Spec]]) -> DeclaredSite:
    """Return a site with more running workloads, each given by its host and its spec."""
    objects, guests = dict(base.objects), dict(base.guests)
    for number, (name, (host, spec)) in enumerate(ports.items(), 1):
        objects["Port", name] = {"mac": f"52:54:00:00:00:2{number}", **spec}
        guests[name] = Guest(host=host, state="running", is_serving=True)
    return DeclaredSite(objects, guests)


LAYOUTS = {
    "guests directly on an untagged network": (
        with_ports(
            site(
                _ROUTED
                | _WEB
                | {("Network", "lan"): VLAN | {"untagged": True, "cidr": PUBLIC["cidr"], "gateway": PUBLIC["gateway"]}}
            ),
            {
                "lan1": ("n1", {"network": "lan", "address": LAN1, "security_groups": ["g1"]}),
                "lan2": ("g1", {"network": "lan", "address": LAN2}),
            },
        ),
        [
            Packet(sender, source, target, *service)
            for sender, source, target in (
                ("lan1", LAN1, LAN2),
                ("lan2", LAN2, LAN1),
                ("lan1", LAN1, PUBLIC["gateway"]),
                ("lan2", LAN2, FAR[0]),
                (OUTSIDE, PUBLIC["gateway"], LAN1),
                (OUTSIDE, FAR[0], LAN2),
            )
            for service in (("icmp",), ("tcp", 80), ("tcp", 81))
        ],
    ),
    "a guest with a VLAN trunk": (
        with_ports(
            site(_ROUTED | _WEB),
            {
                "sub1": ("n1", {"network": "net2", "address": "192.168.2.21", "parent": "p1", "vlan": 20}),
                "sub2": (
                    "n1",
                    {
                        "network": "net1",
                        "address": "192.168.1.22",
                        "parent": "p1",
                        "vlan": 30,
                        "security_groups": ["g1"],
                    },
                ),
            },
        ),
        [
            Packet(sender, source, target, *service)
            for sender, source, target in (
                ("sub1", "192.168.2.21", P2),
                ("sub1", "192.168.2.21", "192.168.1.22"),
                ("sub1", "192.168.2.21", FAR[0]),
                ("sub2", "192.168.1.22", P3),
                ("p1", P1, "192.168.1.22"),
                ("p2", P2, "192.168.2.21"),
                ("p3", P3, "192.168.1.22"),
                ("p3", P3, P1),
            )
            for service in (("icmp",), ("tcp", 80), ("tcp", 81))
        ],
    ),
}
"""The layouts that the generated sites lack."""
REGRESSIONS = {
    **LAYOUTS,
    "replies into a VLAN network pass although the router has a load balancer": (
        site(
            {
                ("Router", "r1"): router(1, "active-standby", routes=[{"to": "10.67.1.0/24", "via": VIRTUAL}]),
                ("Port", "vip"): {"network": "net1", "address": VIRTUAL, "holders": ["p3"]},
            },
            net1=VLAN | {"vlan": 201},
        ),
        [
            Packet("p1", P1, P2, "tcp", 80),
            Packet("p1", P1, BEHIND, "icmp"),
            Packet("p1", P1, VIRTUAL, "icmp"),
            Packet("p3", VIRTUAL, P2, "icmp"),
            Packet("p3", BEHIND, P2, "icmp"),
            Packet(OUTSIDE, FAR[0], BEHIND, "icmp"),
            Packet(OUTSIDE, FAR[1], P1_6, "icmp"),
        ],
    ),
    "a UDP health check keeps a secondary address that its workload has not added": (
        site(
            {
                ("Router", "r1"): router(1, "active-standby"),
                ("Port", "secondary"): {"network": "net1", "address": VIRTUAL, "holders": ["p3"]},
                ("LoadBalancer", "lb2"): {
                    "network": "net1",
                    "address": "192.168.1.80",
                    "protocol": "udp",
                    "ports": [{"port": 80, "targets": [{"port": "secondary"}]}],
                    "health_check": {"interval_s": 1, "timeout_s": 1, "failures": 1, "successes": 1},
                },
            }
        ),
        [Packet("p2", P2, "192.168.1.80", "udp", 80)],
    ),
    "routers on one gateway resolve each other's outgoing addresses": (
        site(
            {
                ("Router", "r1"): router(1, "shared"),
                ("Router", "r2"): router(
                    2, "shared", external={"outgoing": [{"address": "172.16.0.22", "ports": ["p2"]}]}
                ),
                ("FloatingIP", "fip2"): DISTRIBUTED,
            },
            net2={"router": "r2"},
            p3="never started",
        ),
        [Packet("p2", P2, FLOATING, "tcp", 80), Packet(OUTSIDE, FAR[0], DISTRIBUTED["address"], "icmp")],
    ),
    "traces pass gateway routers and hairpins": (
        site(
            {
                ("Router", "r1"): router(1, "gateway-router"),
                ("SecurityGroup", "g1"): {"in": [{"protocol": "icmp"}, {"protocol": "udp", "from_groups": ["g1"]}]},
                ("Port", "p1"): {"security_groups": ["g1"]},
                ("LoadBalancer", "lb2"): {
                    "network": "public",
                    "address": "172.16.0.1",
                    "protocol": "tcp",
                    "ports": [{"port": 81, "targets": [{"port": "p2"}]}],
                },
            }
        ),
        [
            Packet(OUTSIDE, FAR[0], FLOATING, "icmp"),
            Packet(OUTSIDE, FAR[0], "172.16.0.1", "tcp", 80),
            Packet(OUTSIDE, FAR[0], "172.16.0.1", "tcp", 81),
            Packet(OUTSIDE, FAR[0], BALANCER, "udp", 80),
            Packet(OUTSIDE, FAR[1], "2001:db8::191", "tcp", 81),
            Packet("p1", P1, BALANCER, "udp", 80),
            Packet("p2", P2, FLOATING, "icmp"),
            Packet("p2", P2, "192.168.2.1", "udp", 80),
        ],
    ),
    "a bridged router's floating IPs are not for its own workloads": (
        site(
            {
                ("Router", "r1"): router(1, "active-standby", gateways={"redirect": "bridged"}),
                ("FloatingIP", "fip2"): DISTRIBUTED,
                ("FloatingIP", "fip3"): DISTRIBUTED | {"port": "p2", "address": "172.16.0.183", "stateless": True},
            },
            net1=VLAN | {"vlan": 201},
            net2=VLAN | {"vlan": 202},
        ),
        [Packet("p1", P1, each, "udp", 80) for each in (FLOATING, DISTRIBUTED["address"], "172.16.0.183")],
    ),
}
