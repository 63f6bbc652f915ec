# The lab of scripts/gateway-figures.
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: c3, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
timers: fast
bfd: {min_rx_ms: 50, min_tx_ms: 50, mult: 3}
# The same gateway fails every half minute. Without this limit, its hold-down would double each time.
gateways: {longest_hold_down_s: 10}
