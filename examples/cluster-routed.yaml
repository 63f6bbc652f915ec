# A cluster whose gateways use BGP instead of a shared layer 2 network. Each gateway advertises its active routers.
# Declare an ExternalNetwork on it as usual, with `physnet: routed` and an otherwise unused `gateway` address.
name: routed-example

hosts:
  - {name: central1, address: 10.0.0.1, roles: [central]}
  - {name: central2, address: 10.0.0.2, roles: [central]}
  - {name: central3, address: 10.0.0.3, roles: [central]}

  # `bgp` replaces `uplinks`. The links to the neighbors are ordinary host interfaces, which you configure yourself.
  - name: gateway1
    address: 10.0.0.11
    roles: [gateway]
    bgp:
      asn: 64601
      physnets: [routed]
      neighbors: [{address: 10.98.1.1, asn: 64600}, {address: 10.98.1.5, asn: 64600}]
  - name: gateway2
    address: 10.0.0.12
    roles: [gateway]
    bgp:
      asn: 64601
      physnets: [routed]
      neighbors: [{address: 10.98.2.1, asn: 64600}]
      # BFD timers for the neighbors. Without this line, the timers of the tunnels apply (`timers`).
      bfd: {min_rx_ms: 50, min_tx_ms: 50, mult: 3}

  - {name: compute1, address: 10.0.0.21, roles: [compute]}
  - {name: compute2, address: 10.0.0.22, roles: [compute]}
