# Two private networks behind one router, with SNAT to an external network and two floating IPs.
#
#   ovenbird plan  -f examples/quickstart.yaml     shows what would change
#   ovenbird apply -f examples/quickstart.yaml     makes the changes; applying it again changes nothing
#
# A file holds any number of objects, separated by '---', in any order. Every object has a kind, a name and a spec.

# The external network: a physical network that the gateway hosts have an uplink to (`uplinks: {ext: eth1}`).
kind: ExternalNetwork
name: public
spec:
  physnet: ext
  cidr: 172.16.0.0/24
  gateway: 172.16.0.254                    # the upstream router, which is the routers' default gateway
  pool: [172.16.0.100-172.16.0.199]        # the addresses that Ovenbird may allocate
---
# A router with a gateway port on the external network. One gateway host is active and the others are standbys.
# Its external address is allocated from the pool, because none is given. Workloads use that address for SNAT.
kind: Router
name: r1
spec:
  external: {network: public}
---
# The router gets the first address, 192.168.1.1. Workloads get their addresses by DHCP.
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1}
---
kind: Network
name: green
spec: {cidr: 192.168.2.0/24, router: r1}
---
# A port connects a workload to a network: `ovenbird port attach vm1 --node compute1`.
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11}
---
# A port without an address gets the lowest free one and keeps it.
kind: Port
name: vm2
spec: {network: blue}
---
kind: Port
name: vm3
spec: {network: green, address: 192.168.2.13}
---
# A floating IP for vm1. NAT runs on the active gateway.
kind: FloatingIP
name: vm1-public
spec: {network: public, address: 172.16.0.101, port: vm1}
---
# A distributed floating IP for vm3. NAT runs on the host of vm3, so the address works even if all gateways are down.
# That host needs an uplink to the physical network.
kind: FloatingIP
name: vm3-public
spec: {network: public, port: vm3, distributed: true}
