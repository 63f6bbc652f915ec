# The lab of scripts/compare-stock: the default one.
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: c3, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
# The same gateway fails every half minute. The hold-down delays only its return, and would double each time.
gateways: {longest_hold_down_s: 10}
