# The four gateway modes, selected with `gateways.mode`. docs/explanation/gateway-modes.md explains which to choose.

kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
# The default: one gateway is active and the others are standbys, in a priority order specific to this router.
kind: Router
name: own
spec:
  external: {network: public}
  gateways: {mode: active-standby}
---
# All shared routers on a physical network use one priority order, so they share a gateway and fail over together.
kind: Router
name: front
spec:
  external: {network: public}
  gateways: {mode: shared}
---
kind: Router
name: back
spec:
  external: {network: public}
  gateways: {mode: shared}
---
# An OVN gateway router on one gateway, behind a transit switch. The controller moves it when that gateway fails.
kind: Router
name: pinned
spec:
  external: {network: public}
  gateways: {mode: gateway-router}
---
# Two gateways are active at the same time, each with its own SNAT address. Connections are spread over them.
kind: Router
name: wide
spec:
  external: {network: public}
  gateways: {mode: active-active, active: 2}
---
kind: Network
name: wide-net
spec: {cidr: 192.168.5.0/24, router: wide}
---
kind: Port
name: wide-vm
spec: {network: wide-net, address: 192.168.5.11}
