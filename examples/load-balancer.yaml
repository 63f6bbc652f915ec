# Load balancers on one external address: a web service on two workloads, and port forwarding to one.
#
#   ovenbird apply -f examples/quickstart.yaml -f examples/load-balancer.yaml --wait
#
# Requires the network "public" and the ports vm1 and vm2 behind the router r1 from examples/quickstart.yaml.

kind: LoadBalancer
name: web
spec:
  network: public
  address: 172.16.0.150
  health_check: {}                         # unresponsive targets get no new connections
  ports:
    # New connections to 172.16.0.150:80 are distributed across port 8080 of both workloads.
    - port: 80
      targets:
        - {port: vm1, target_port: 8080}
        - {port: vm2, target_port: 8080}
    # A single target gives plain port forwarding: 172.16.0.150:2222 goes to port 22 of vm1.
    - port: 2222
      targets:
        - {port: vm1, target_port: 22}
---
# A load balancer has one protocol. To serve both TCP and UDP, give two load balancers the same address.
kind: LoadBalancer
name: dns
spec:
  network: public
  address: 172.16.0.150
  protocol: udp
  affinity: client                         # all queries from one client go to the same workload
  ports:
    - port: 53                             # target_port defaults to the same port
      targets: [{port: vm1}, {port: vm2}]
