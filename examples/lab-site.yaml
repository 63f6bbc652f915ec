# A lab in the production layout: three zones, a tunnel network, and uplinks bonded across two switches.
#
#   ovenbird lab up --file examples/lab-site.yaml
#   ovenbird drill run zone-power-off
tunnel_network: 10.97.0.0/24
nodes:
  - {name: h1, roles: [central, gateway, compute], zone: rack1, bond: ovs}
  - {name: h2, roles: [central, gateway, compute], zone: rack2, bond: ovs}
  - {name: h3, roles: [central, gateway, compute], zone: rack3, bond: ovs}
