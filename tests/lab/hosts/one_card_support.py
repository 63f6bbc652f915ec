"""What `test_one_card.py` shares with other tests."""

OUTSIDE, FLOATING = "172.16.0.254", "172.16.0.102"
DECLARED = f"""
kind: ExternalNetwork
name: public
spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: {OUTSIDE}, pool: [172.16.0.100-172.16.0.199]}}
---
kind: Router
name: r1
spec: {{external: {{network: public}}}}
---
kind: Network
name: blue
spec: {{cidr: 192.168.1.0/24, router: r1}}
---
kind: Port
name: vm1
spec: {{network: blue}}
---
kind: Port
name: vm2
spec: {{network: blue}}
---
kind: FloatingIP
name: web
spec: {{network: public, port: vm2, address: {FLOATING}}}
"""
