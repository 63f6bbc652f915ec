# Inventory for ovenbird.yaml: the first host creates the cluster, and the first three run the databases.
# With a separate tunnel network, give each host its address there too: `tunnel_address: 10.0.1.1`.
ovenbird:
  hosts:
    h1: {ansible_host: 10.0.0.1}
    h2: {ansible_host: 10.0.0.2}
    h3: {ansible_host: 10.0.0.3}
    h4: {ansible_host: 10.0.0.4, uplinks: {}} # not a gateway
  vars:
    ansible_user: root
    uplinks: {ext: eth1} # physical network name: interface or bond
