site_name: Ovenbird
site_description: Highly available OVN on plain Linux hosts
theme:
  name: material
  font: false # no requests to other sites
  features:
    - content.code.copy
    - navigation.tabs
    - navigation.top
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
extra_css:
  - stylesheets/site.css
plugins:
  - meta # reads docs/adr/.meta.yml
  - search:
      # By default, a word in parentheses such as "(DVR)" is not found.
      separator: '[\s\-,:;!=\[\]()"`/]+|\.(?!\d)'
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - tables
  - toc:
      permalink: true
      toc_depth: 3
      # The same anchors as on GitHub and in `ovenbird docs`.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: adr/0*.md # listed in adr/index.md
nav:
  - Home: index.md
  - Get started:
      - concepts.md
      - What survives what: what-survives-what.md
      - Comparison: comparison.md
      - requirements.md
      - tutorial/first-lab.md
      - tutorial/install.md
      - how-to/production-layout.md
  - Networking:
      - Networks and routers: how-to/networks.md
      - NAT and floating IPs: how-to/nat.md
      - Load balancers: how-to/load-balancers.md
      - Security groups: how-to/security-groups.md
      - Virtual IPs (VIP): how-to/virtual-ips.md
      - DHCP and DNS: how-to/dns-dhcp.md
      - QoS: how-to/qos.md
      - Shared resources: how-to/shared-resources.md
      - IPv6: how-to/ipv6.md
      - VLAN networks and MTU: how-to/vlan-mtu.md
      - BGP: how-to/bgp.md
      - Podman and Docker: how-to/containers.md
      - Virtual machines and system containers: how-to/workloads.md
  - Operations:
      - Change the configuration: how-to/change-configuration.md
      - Undo a change: how-to/rollback.md
      - Follow and abort operations: how-to/operations.md
      - how-to/add-host.md
      - Remove a host: how-to/remove-host.md
      - how-to/replace-host.md
      - Reset a host: how-to/reset-host.md
      - Revert a central host: how-to/revert-host.md
      - Host networking: how-to/host-network.md
      - Automated installation: how-to/automation.md
      - Keep networks in git: how-to/git.md
      - Gateway maintenance: how-to/gateway-maintenance.md
      - Database maintenance: how-to/database-maintenance.md
      - Maintenance mode: how-to/maintenance-mode.md
      - Security updates: how-to/update-open-vswitch.md
      - Rolling upgrade: how-to/upgrade.md
      - how-to/backup.md
      - how-to/users.md
      - Certificates: how-to/certificates.md
      - Enable TLS: how-to/enable-tls.md
      - Encrypt the tunnels: how-to/encrypt-tunnels.md
      - Two-node HA: how-to/two-hosts.md
      - how-to/fencing.md
      - Convert the databases: how-to/convert-databases.md
      - Monitoring: how-to/monitoring.md
      - how-to/run-drills.md
      - how-to/soak-test.md
      - how-to/inspect-ovn.md
      - Migrate from OVN: how-to/migrate.md
  - Other systems:
      - OpenStack Neutron: how-to/neutron.md
      - Incus: how-to/incus.md
      - Database clients: how-to/clients.md
      - Foreign routers: how-to/foreign-routers.md
      - Adopt an existing OVN: how-to/adopt.md
  - Troubleshooting:
      - troubleshooting/symptoms.md
      - Disaster recovery: troubleshooting/disaster-recovery.md
      - troubleshooting/packet-tracing.md
      - troubleshooting/address-conflicts.md
      - troubleshooting/support-bundle.md
      - Alert runbooks:
          - OvenbirdBackupExport: runbooks/OvenbirdBackupExport.md
          - OvenbirdBackupOld: runbooks/OvenbirdBackupOld.md
          - OvenbirdCertificateEnds: runbooks/OvenbirdCertificateEnds.md
          - OvenbirdChangesLost: runbooks/OvenbirdChangesLost.md
          - OvenbirdClock: runbooks/OvenbirdClock.md
          - OvenbirdControllerNotActive: runbooks/OvenbirdControllerNotActive.md
          - OvenbirdDataPath: runbooks/OvenbirdDataPath.md
          - OvenbirdDegraded: runbooks/OvenbirdDegraded.md
          - OvenbirdDisk: runbooks/OvenbirdDisk.md
          - OvenbirdDiskFilling: runbooks/OvenbirdDiskFilling.md
          - OvenbirdDown: runbooks/OvenbirdDown.md
          - OvenbirdElections: runbooks/OvenbirdElections.md
          - OvenbirdExhaustion: runbooks/OvenbirdExhaustion.md
          - OvenbirdAddressPool: runbooks/OvenbirdAddressPool.md
          - OvenbirdFailover: runbooks/OvenbirdFailover.md
          - OvenbirdGatewayDrained: runbooks/OvenbirdGatewayDrained.md
          - OvenbirdGatewayUnfit: runbooks/OvenbirdGatewayUnfit.md
          - OvenbirdHostGone: runbooks/OvenbirdHostGone.md
          - OvenbirdLoadBalancerDown: runbooks/OvenbirdLoadBalancerDown.md
          - OvenbirdLoadBalancerNoTarget: runbooks/OvenbirdLoadBalancerNoTarget.md
          - OvenbirdMemberDown: runbooks/OvenbirdMemberDown.md
          - OvenbirdNoLeader: runbooks/OvenbirdNoLeader.md
          - OvenbirdNoStandby: runbooks/OvenbirdNoStandby.md
          - OvenbirdNoTunnelKeys: runbooks/OvenbirdNoTunnelKeys.md
          - OvenbirdNorthdNotActive: runbooks/OvenbirdNorthdNotActive.md
          - OvenbirdNotRealised: runbooks/OvenbirdNotRealised.md
          - OvenbirdPaused: runbooks/OvenbirdPaused.md
          - OvenbirdRouterDown: runbooks/OvenbirdRouterDown.md
          - OvenbirdSeveralLeaders: runbooks/OvenbirdSeveralLeaders.md
          - OvenbirdStatusUnknown: runbooks/OvenbirdStatusUnknown.md
          - OvenbirdTunnelKeysExpire: runbooks/OvenbirdTunnelKeysExpire.md
  - Reference:
      - reference/cli.md
      - reference/api.md
      - Network objects: reference/kinds.md
      - reference/host-and-cluster.md
      - reference/cluster-file.md
      - reference/health.md
      - reference/warnings.md
      - reference/repairs.md
      - Changes by other programs: reference/drift.md
      - reference/metrics.md
      - reference/alerts.md
      - reference/events.md
      - reference/files.md
      - reference/boot.md
      - Labs: reference/lab.md
      - Drills: reference/drills.md
      - reference/broken-connections.md
      - reference/compatibility.md
      - reference/formats.md
      - reference/limits.md
      - reference/known-defects.md
      - reference/upstream-fixes.md
      - reference/userspace-datapath.md
      - reference/physical-network.md
      - reference/benchmarks.md
      - reference/sizing.md
      - reference/glossary.md
  - Explanation:
      - explanation/architecture.md
      - explanation/failover.md
      - explanation/ip-probes.md
      - explanation/prepared-takeover.md
      - explanation/neighbors.md
      - explanation/databases-down.md
      - explanation/connection-replication.md
      - explanation/gateway-modes.md
      - Database HA: explanation/database-ha.md
      - explanation/tunnel-checks.md
      - Security model: explanation/security.md
      - explanation/drill-method.md
  - Contributing:
      - development.md
      - testing.md
      - releasing.md
      - adr/index.md
