# A router with two external networks: the internet and a partner VLAN. Each has its own list of gateways.
kind: ExternalNetwork
name: internet
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
kind: ExternalNetwork
name: partner
spec: {physnet: ext, vlan: 100, cidr: 10.9.0.0/24, gateway: 10.9.0.254, pool: [10.9.0.10-10.9.0.99]}
---
kind: Router
name: r1
spec:
  external: {network: internet}               # this network has the default route
  further: [{network: partner}]
  routes: [{to: 10.50.0.0/16, via: 10.9.0.254}]
---
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1}
---
kind: Port
name: vm1
spec: {network: blue}
---
kind: FloatingIP
name: vm1-for-partner
spec: {network: partner, port: vm1, address: 10.9.0.50}
