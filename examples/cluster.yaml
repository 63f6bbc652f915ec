# A static configuration for a cluster of seven hosts. Install the same file as /etc/ovenbird/cluster.yaml on each.
# It has no `tls`, so each host also needs the file /etc/ovenbird/allow-plain-tcp.
name: example

# Geneve tunnels add 58 bytes to every packet, so networks get an MTU of underlay_mtu - 58.
underlay_mtu: 1500

# The Raft election timer: how long the databases wait before they elect a new leader.
election_timer_ms: 1000

# A gateway that sends no BFD packet for min_rx_ms * mult is declared down, and a standby takes over.
bfd: {min_rx_ms: 200, min_tx_ms: 200, mult: 3}

# A failed gateway must be healthy for hold_down_s to count as recovered; this doubles with each new failure. A gateway
# that has been down for lost_after_s gets the lowest priority for all routers. These values are the defaults.
gateways: {hold_down_s: 10, longest_hold_down_s: 600, lost_after_s: 300}

hosts:
  # central: runs the databases and the controller. Use 1, 3 or 5 hosts; three tolerate the loss of one.
  - {name: central1, address: 10.0.0.1, roles: [central]}
  - {name: central2, address: 10.0.0.2, roles: [central]}
  - {name: central3, address: 10.0.0.3, roles: [central]}

  # gateway: connects routers to physical networks. `uplinks` maps each physical network to an interface.
  - {name: gateway1, address: 10.0.0.11, roles: [gateway], uplinks: {ext: eth1}}
  - {name: gateway2, address: 10.0.0.12, roles: [gateway], uplinks: {ext: eth1}}

  # Add `zone: a` to put a host into an availability zone. A router can restrict its gateways to certain zones.

  # compute: runs workloads. An uplink is needed only for distributed floating IPs.
  - {name: compute1, address: 10.0.0.21, roles: [compute], uplinks: {ext: eth1}}
  - {name: compute2, address: 10.0.0.22, roles: [compute], uplinks: {ext: eth1}}
