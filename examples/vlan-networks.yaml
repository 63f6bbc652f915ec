# VLAN networks, which use VLANs of the physical network instead of Geneve tunnels.
# Workloads get the full MTU of 1500 bytes, and machines outside OVN can be on the same VLAN.
#
# Every host with such a workload, and every gateway of the router, needs an uplink to the physical network, and the
# switch ports of those uplinks must carry VLANs 201 and 202 tagged and the external network untagged.

kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
# "bridged": hosts send outbound traffic to the active gateway over the external network (OVN's redirect-type).
# Without it, that hop would use a tunnel, and workloads would get an MTU of 1442 bytes.
kind: Router
name: rack
spec:
  external: {network: public}
  gateways: {redirect: bridged}
---
kind: Network
name: rack-web
spec: {cidr: 192.168.21.0/24, router: rack, physnet: ext, vlan: 201}
---
kind: Network
name: rack-db
spec: {cidr: 192.168.22.0/24, router: rack, physnet: ext, vlan: 202}
---
kind: Port
name: rack-web1
spec: {network: rack-web, address: 192.168.21.11}
---
kind: Port
name: rack-web2
spec: {network: rack-web, address: 192.168.21.12}
---
kind: Port
name: rack-db1
spec: {network: rack-db, address: 192.168.22.11}
---
kind: FloatingIP
name: rack-web1-public
spec: {network: public, port: rack-web1, address: 172.16.0.121}
---
kind: FloatingIP
name: rack-db1-public
spec: {network: public, port: rack-db1, address: 172.16.0.122, distributed: true}
