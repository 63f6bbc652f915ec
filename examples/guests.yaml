# Ports for virtual machines: a database pair with a virtual IP, and QoS rate limits.
#
#   ovenbird apply -f examples/quickstart.yaml -f examples/guests.yaml --wait
#
# Requires the networks "public" and "blue" from examples/quickstart.yaml. To attach guests, see docs/how-to/workloads.md.

kind: Port
name: db1
spec: {network: blue, mac: "52:54:00:00:00:31"}
---
kind: Port
name: db2
spec: {network: blue, mac: "52:54:00:00:00:32"}
---
# A virtual IP. keepalived on db1 and db2 decides which of them holds it.
kind: Port
name: db
spec: {network: blue, address: 192.168.1.50, holders: [db1, db2]}
---
kind: FloatingIP
name: db
spec: {network: public, port: db, qos: {in: {rate_kbit_s: 50000}}}
---
kind: Port
name: backup
spec:
  network: blue
  qos:
    out: {rate_kbit_s: 100000}             # rate limit for outbound traffic
    dscp: 8                                # mark outbound traffic as low priority
