# Dual-stack networks with IPv4 and IPv6.
# The upstream router must route 2001:db8:1::/64 to the IPv6 address of r1 (`ovenbird describe router r1`).
kind: ExternalNetwork
name: public
spec:
  physnet: ext
  cidr: 172.16.0.0/24
  gateway: 172.16.0.254
  pool: [172.16.0.100-172.16.0.199]
  cidr6: 2001:db8::/64
  gateway6: fe80::1                           # or an address in cidr6
---
kind: Router
name: r1
spec: {external: {network: public}}
---
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1, cidr6: "2001:db8:1::/64", dns6: ["2001:db8:53::53"]}
---
kind: Port
name: vm1
spec: {network: blue}
---
kind: FloatingIP
name: vm1-public
spec: {network: public, port: vm1, address6: "2001:db8::101"}
---
kind: LoadBalancer
name: web
spec: {network: public, address6: "2001:db8::150", ports: [{port: 80, targets: [{port: vm1, target_port: 8080}]}]}
---
# Two active gateways, each of which translates this private prefix to its own address (SNAT).
kind: Router
name: wide
spec:
  external: {network: public, snat6: true}
  gateways: {mode: active-active}
---
kind: Network
name: wide-net
spec: {cidr: 192.168.2.0/24, router: wide, cidr6: "fd00:2::/64"}
