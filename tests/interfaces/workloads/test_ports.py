"""API responses for ports in use."""

DECLARED = """
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}}
---
{kind: Router, name: r1, spec: {external: {network: public}}}
---
{kind: SecurityGroup, name: web}
---
{kind: Network, name: blue,
 spec: {cidr: 192.168.1.0/24, cidr6: "fd00:1::/64", router: r1, security_groups: [web]}}
---
{kind: Port, name: vm1, spec: {network: blue, address: 192.168.1.11, mac: "0a:00:00:00:00:11"}}
---
{kind: FloatingIP, name: vm1-public, spec: {network: public, port: vm1, address: 172.16.0.101}}
"""


def test_a_port_is_shown_with_its_host_its_addresses_and_its_floating_ip(api):
    api.post("/v1/apply", {"documents": [{"file": "a.yaml", "text": DECLARED}]})
    floating = [{"name": "vm1-public", "addresses": ["172.16.0.101"]}]
    before = api.get("/v1/objects/Port/vm1")
    assert (before["attachment"], before["floating_ips"]) == (None, floating)
    assert before["security_groups"] == ["web"]
    spec = {"type": "namespace", "address": "dhcp"}
    api.post("/v1/attachments", {"port": "vm1", "node": "n1", "spec": spec})
    assert api.get("/v1/attachments")["attachments"] == [
        {
            "port": "vm1",
            "node": "n1",
            "spec": spec,
            "status": {},
            "network": "blue",
            "addresses": ["192.168.1.11", "fd00:1::800:ff:fe00:11"],
            "floating_ips": floating,
        }
    ]
    assert api.get("/v1/objects/Port/vm1")["attachment"] == {"node": "n1", "spec": spec, "status": {}}
