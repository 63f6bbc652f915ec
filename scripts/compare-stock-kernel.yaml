# The lab of `scripts/compare-stock --kernel`. It has few hosts, because they share one CPU.
nodes:
  - {name: c1, roles: [central, compute]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
# The same gateway fails every half minute. The hold-down delays only its return, and would double each time.
gateways: {longest_hold_down_s: 10}
