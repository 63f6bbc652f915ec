# Security groups for public web servers and for a database that only the web servers can reach.
#
#   ovenbird apply -f examples/quickstart.yaml -f examples/security-groups.yaml --wait
#
# Requires the network "public" and the router r1 from examples/quickstart.yaml.

# A port with security groups receives only traffic that a rule allows, and replies to its own connections.
kind: SecurityGroup
name: web
spec:
  in:
    - {protocol: tcp, ports: [80, 443]}                       # from any source
    - {protocol: tcp, ports: [22], from: [172.16.0.0/24]}     # from one network
    - {protocol: icmp}
---
kind: SecurityGroup
name: database
spec:
  in:
    - {protocol: tcp, ports: [5432], from_groups: [web]}      # from the ports of a group, in any network
    - {from_groups: [database]}                               # all traffic between members of this group
  # With 'out' rules, all other outbound traffic is dropped. Without them, all outbound traffic is allowed.
  out:
    - {to_groups: [database]}
    - {protocol: udp, ports: [53], to: [192.0.2.53/32]}
---
# A network sets the default groups of its ports. A port's own list overrides them.
kind: Network
name: shop
spec: {cidr: 192.168.3.0/24, router: r1, security_groups: [web]}
---
kind: Port
name: shop-web
spec: {network: shop}
---
kind: Port
name: shop-db
spec: {network: shop, security_groups: [database]}
---
# Rules match the client's real address, even behind a floating IP.
kind: FloatingIP
name: shop-public
spec: {network: public, port: shop-web}
