# Two tenants, each with its own provider VLAN on the same physical network. They can use the same private addresses,
# because they have separate routers with no route between them.
#
# The switch port of each gateway's uplink must carry VLANs 101 and 102 tagged.

kind: ExternalNetwork
name: tenant-a-uplink
spec:
  physnet: ext
  vlan: 101
  cidr: 10.101.0.0/24
  gateway: 10.101.0.1
  pool: [10.101.0.10-10.101.0.99, 10.101.0.200]   # ranges and single addresses
---
kind: Router
name: tenant-a
spec:
  external:
    network: tenant-a-uplink
    address: 10.101.0.5            # a router's own address may be outside the pool
  routes:
    - {to: 10.50.0.0/16, via: 10.101.0.2}       # another site, behind another router on VLAN 101
---
kind: Network
name: tenant-a-web
spec:
  cidr: 192.168.0.0/24
  router: tenant-a
  gateway: 192.168.0.254           # instead of the first address
  dns: [10.101.0.53]
---
kind: Port
name: tenant-a-web1
spec: {network: tenant-a-web, address: 192.168.0.10, mac: "0a:00:00:0a:00:01"}
---
kind: ExternalNetwork
name: tenant-b-uplink
spec: {physnet: ext, vlan: 102, cidr: 10.102.0.0/24, gateway: 10.102.0.1}
---
kind: Router
name: tenant-b
spec: {external: {network: tenant-b-uplink}}
---
kind: Network
name: tenant-b-web
spec: {cidr: 192.168.0.0/24, router: tenant-b}
---
kind: Port
name: tenant-b-web1
spec: {network: tenant-b-web}
