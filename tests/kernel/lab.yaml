# The lab for drills on the emulated machine. It has few hosts, because they share one CPU.
nodes:
  - {name: c1, roles: [central, compute]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
timers: fast
bfd: {min_rx_ms: 50, min_tx_ms: 50, mult: 3}
# The same gateway fails repeatedly. Without this limit, its hold-down would double each time.
gateways: {longest_hold_down_s: 10}
