# A database with a highly available address that is not exposed to any external network.
#
#   ovenbird apply -f examples/internal-load-balancer.yaml --wait
#
# The workloads behind the router reach it at 10.20.1.100:5432.
# It works without gateways, so the router needs no external network.

kind: Router
name: backend
spec: {}
---
kind: Network
name: data
spec: {cidr: 10.20.1.0/24, router: backend}
---
kind: Network
name: apps
spec: {cidr: 10.20.2.0/24, router: backend}
---
# The targets see the client's own address, so their rules can name its group.
kind: SecurityGroup
name: databases
spec:
  in: [{protocol: tcp, ports: [5432], from_groups: [database-clients]}]
---
kind: SecurityGroup
name: database-clients
spec:
  in: [{protocol: icmp}]
---
kind: Port
name: db1
spec: {network: data, security_groups: [databases]}
---
kind: Port
name: db2
spec: {network: data, security_groups: [databases]}
---
kind: Port
name: app1
spec: {network: apps, security_groups: [database-clients]}
---
kind: LoadBalancer
name: db
spec:
  network: data                            # a Network, not an ExternalNetwork
  address: 10.20.1.100                     # omit it to get the lowest free address
  health_check: {}
  ports:
    - port: 5432
      targets: [{port: db1}, {port: db2}]
