# Two web containers behind a load balancer, and a database on a private network.
# `ovenbird docs containers` starts them with Podman or Docker.
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
kind: Router
name: shop
spec: {external: {network: public}}
---
kind: Network
name: front
spec: {cidr: 192.168.10.0/24, cidr6: "fd00:10::/64", router: shop, domain: shop.internal, dns: [172.16.0.254]}
---
kind: Network
name: back
spec: {cidr: 192.168.20.0/24, cidr6: "fd00:20::/64", router: shop, domain: shop.internal, dns: [172.16.0.254]}
---
kind: SecurityGroup
name: web
spec:
  in: [{protocol: tcp, ports: [80]}]
---
kind: SecurityGroup
name: database
spec:
  in: [{protocol: tcp, ports: [5432], from_groups: [web]}]
  out: none
---
kind: Port
name: web1
spec: {network: front, security_groups: [web]}
---
kind: Port
name: web2
spec: {network: front, security_groups: [web]}
---
kind: Port
name: db
spec: {network: back, security_groups: [database]}
---
kind: LoadBalancer
name: shop
spec:
  network: public
  address: 172.16.0.180
  ports: [{port: 80, targets: [{port: web1}, {port: web2}]}]
  health_check: {interval_s: 1, timeout_s: 1, failures: 2, successes: 1}
