# Prometheus alert rules for an Ovenbird cluster. The annotation `page` names each alert's runbook, which
# `ovenbird docs PAGE` prints. Every central host reports on the whole cluster. Most rules use the host with the most
# complete view, so a partitioned host raises no alerts about what it cannot see.
# Severity info concerns a guest, not the cluster: do not route it to a pager.
groups:
  - name: ovenbird
    rules:
      - alert: OvenbirdStatusUnknown
        expr: absent(ovenbird_verdict)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No central host can be scraped. Run `ovenbird status` on one of them."
          description: "The state of the cluster is unknown, and the other Ovenbird alerts cannot fire."
          page: docs/runbooks/OvenbirdStatusUnknown.md

      - alert: OvenbirdNoLeader
        expr: max without (instance) (sum without (host) (ovenbird_database_member_leader)) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Database {{ $labels.database }} has no leader. Run `ovenbird status` to see which hosts to bring back."
          description: "Changes are blocked. Existing traffic and gateway failover by BFD continue, with exceptions: see `ovenbird docs databases-down`."
          page: docs/runbooks/OvenbirdNoLeader.md

      - alert: OvenbirdSeveralLeaders
        expr: max without (instance) (sum without (host) (ovenbird_database_member_leader)) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Possible split brain: database {{ $labels.database }} has {{ $value }} leaders. Run `ovenbird status` to identify them."
          description: "Both sides may accept writes, and those of one side will be lost. Stop making changes."
          page: docs/runbooks/OvenbirdSeveralLeaders.md

      - alert: OvenbirdMemberDown
        # Databases without a leader are left to OvenbirdNoLeader.
        expr: |
          min without (database) (
            max without (instance) (ovenbird_database_member_up)
            unless on (database) max without (instance) (sum without (host) (ovenbird_database_member_leader)) == 0
          ) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A database member on {{ $labels.host }} is down. Run `ovenbird db members` to see how many more can fail."
          description: "The database still has a leader, but its redundancy is reduced."
          page: docs/runbooks/OvenbirdMemberDown.md

      - alert: OvenbirdElections
        # Count only terms with a leader. Failed elections are left to OvenbirdNoLeader.
        expr: |
          max without (instance) (changes((
            ovenbird_database_term
            and on (instance, database) sum without (host) (ovenbird_database_member_leader) > 0
          )[1h:15s])) >= 5
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} has had {{ $value }} elections in the last hour. Run `ovenbird events --since 1h` to see the causes."
          description: "Writes stall during each election. Check the central hosts' load and disks, and the network between them."
          page: docs/runbooks/OvenbirdElections.md

      - alert: OvenbirdNorthdNotActive
        # ovn-northd needs leaders for NB and SB. An instance whose state is unknown may be the active one.
        expr: |
          max without (instance, host) (ovenbird_northd_active) == 0
          and on (job) ovenbird_reasons{rule=~"northd[.](none_active|taking_over|hangs|missing)"}
          unless on (job)
            max without (instance) (sum without (host) (ovenbird_database_member_leader{database=~"nb|sb"})) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No ovn-northd is active. Run `ovenbird status` to see the state of each instance."
          description: "Changes do not reach the hosts. Existing traffic continues, with exceptions: see `ovenbird docs databases-down`."
          page: docs/runbooks/OvenbirdNorthdNotActive.md

      - alert: OvenbirdControllerNotActive
        # The controller needs a leader for NB.
        expr: |
          max without (instance, host) (ovenbird_controller_active) == 0
          unless on (job)
            max without (instance) (sum without (host) (ovenbird_database_member_leader{database="nb"})) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "No Ovenbird controller is active. Run `ovenbird status` to find the cause."
          description: "Changes are not applied, and routers fail over only where OVN does that by BFD."
          page: docs/runbooks/OvenbirdControllerNotActive.md

      - alert: OvenbirdNotRealised
        expr: |
          min without (instance) (ovenbird_nb_behind_revisions) > 0
          or min without (instance) (ovenbird_sb_behind_seconds) > 60
          or (min without (instance) (ovenbird_host_behind_requests) > 0
              unless on (host) min without (instance) (ovenbird_host_silent_seconds) > 30)
          or max without (instance) (ovenbird_problems) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The desired state is not applied{{ with $labels.host }} on {{ . }}{{ end }}. Run `ovenbird status` to see what blocks it."
          description: "The affected objects or hosts keep their previous configuration."
          page: docs/runbooks/OvenbirdNotRealised.md

      - alert: OvenbirdHostGone
        expr: min without (instance) (ovenbird_host_silent_seconds) > 30
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} has stopped reporting. Run `ovenbird status` to see whether the host or only its agent is down."
          description: "If the host is down, its workloads are unreachable. If only the agent is down, traffic continues."
          page: docs/runbooks/OvenbirdHostGone.md

      - alert: OvenbirdRouterDown
        expr: max without (instance) (ovenbird_reasons{rule=~"(foreign_)?router.no_gateway|router.not_forwarding"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Routers have no gateway that forwards ({{ $labels.rule }}: {{ $value }}). Run `ovenbird gateway list` to see the state of the gateways."
          description: "North-south traffic of these routers is down."
          page: docs/runbooks/OvenbirdRouterDown.md

      - alert: OvenbirdFailover
        expr: count without (router) (max without (instance) (increase(ovenbird_router_failovers_total[10m])) > 0)
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} routers have failed over in the last 10 minutes. Run `ovenbird gateway history` to see why."
          description: "Their external traffic was interrupted briefly."
          page: docs/runbooks/OvenbirdFailover.md

      - alert: OvenbirdDataPath
        # A host that is down is left to OvenbirdHostGone, missing measurements to OvenbirdDegraded.
        expr: |
          max without (instance) (
            ovenbird_reasons{
              rule=~"(tunnel|address|workload)[.].*|foreign_router.bad_gateway|gateway.(not_learnt|loss)|host.(no_flows|uplink|no_upstream|move_given_up|vlan_missing|switch_limit|switch_setting)",
              rule!~"workload.host_down|tunnel.no_keys"
            }
            unless ovenbird_reasons_unknown
          ) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Workloads are losing traffic ({{ $labels.rule }}). Run `ovenbird status` to see the affected hosts, addresses or ports."
          description: "The hosts are up, but the data path has a fault that no failover repairs."
          page: docs/runbooks/OvenbirdDataPath.md

      - alert: OvenbirdNoTunnelKeys
        expr: max without (instance) (ovenbird_ipsec_keys_missing) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.host }} and {{ $labels.peer }} have no IPsec keys: {{ $labels.reason }}. Run `ovenbird status`."
          description: "No traffic passes between these hosts, because their tunnel never falls back to plaintext."
          page: docs/runbooks/OvenbirdNoTunnelKeys.md

      - alert: OvenbirdTunnelKeysExpire
        expr: max without (instance) (ovenbird_ipsec_keys_not_renewed) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.host }} cannot replace its IPsec keys with {{ $labels.peer }}: {{ $labels.reason }}. Run `ovenbird status`."
          description: "Traffic still passes. It stops within a day, or when one of these hosts reboots."
          page: docs/runbooks/OvenbirdTunnelKeysExpire.md

      - alert: OvenbirdLoadBalancerDown
        expr: max without (instance) (ovenbird_load_balancer_down{cause="cluster"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Load balancer {{ $labels.load_balancer }} has no live target after a host or port failure. Run `ovenbird status` to find the cause."
          description: "Connections to at least one of its listeners fail."
          page: docs/runbooks/OvenbirdLoadBalancerDown.md

      - alert: OvenbirdLoadBalancerNoTarget
        expr: |
          max without (instance) (ovenbird_load_balancer_down{cause="guests"}) == 1
          unless on (job, load_balancer) ovenbird_load_balancer_down{cause="cluster"} == 1
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "Load balancer {{ $labels.load_balancer }} has no live target. Run `ovenbird describe lb {{ $labels.load_balancer }}` to list its targets."
          description: "Its guests are stopped or fail the health check. The cluster itself is not at fault."
          page: docs/runbooks/OvenbirdLoadBalancerNoTarget.md

      - alert: OvenbirdExhaustion
        expr: |
          max without (instance) (
            ovenbird_conntrack_usage_ratio >= 0.7 or ovenbird_snat_port_usage_ratio >= 0.7
            or ovenbird_learned_addresses >= 10000 or ovenbird_copp_dropped_packets > 0
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Workloads are using up a shared resource. Run `ovenbird status` to see which, and who uses it."
          description: "New connections fail once a conntrack table or the SNAT ports are full."
          page: docs/runbooks/OvenbirdExhaustion.md

      - alert: OvenbirdAddressPool
        expr: max without (instance) (ovenbird_addresses_used / ovenbird_addresses) >= 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the addresses of {{ $labels.network }} are in use. Run `ovenbird get --network {{ $labels.network }}` to see their users."
          description: "When none is left, new objects in that network are refused."
          page: docs/runbooks/OvenbirdAddressPool.md

      - alert: OvenbirdNoStandby
        expr: max without (instance) (sum without (rule) (ovenbird_reasons{rule=~"router.last_gateway|router.drained_standby"})) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} router(s) have no standby gateway. Run `ovenbird gateway list` to see which gateways are down or drained."
          description: "One more gateway failure can stop their north-south traffic."
          page: docs/runbooks/OvenbirdNoStandby.md

      - alert: OvenbirdGatewayUnfit
        expr: max without (instance) (ovenbird_gateway_unfit) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Gateway {{ $labels.host }} is unhealthy. Run `ovenbird gateway list` to see which check fails."
          description: "Declared routers have moved to a healthier gateway, if there is one."
          page: docs/runbooks/OvenbirdGatewayUnfit.md

      - alert: OvenbirdGatewayDrained
        expr: max without (instance) (ovenbird_gateway_drained) == 1
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: "Gateway {{ $labels.host }} is still drained. Run `ovenbird gateway undrain {{ $labels.host }}` if its maintenance is finished."
          description: "A drain never expires. The gateway takes over routers only as a last resort."
          page: docs/runbooks/OvenbirdGatewayDrained.md

      - alert: OvenbirdPaused
        expr: max without (instance) (ovenbird_paused) == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "The cluster is still paused. Run `ovenbird status` to see why, and `ovenbird resume` to end the pause."
          description: "Changes are not applied, nothing is repaired, and only failover by BFD works, which excludes gateway routers."
          page: docs/runbooks/OvenbirdPaused.md

      - alert: OvenbirdChangesLost
        expr: max without (instance) (ovenbird_unacknowledged_losses) > 0
        labels: {severity: warning}
        annotations:
          summary: "A database has lost acknowledged changes. Run `ovenbird db lost` to find them."
          description: "They have no effect until you apply them again. The alert stays until you acknowledge the loss."
          page: docs/runbooks/OvenbirdChangesLost.md

      - alert: OvenbirdBackupOld
        expr: min without (instance, host) (abs(time() - ovenbird_backup_newest_timestamp_seconds)) > 3 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The newest backup is more than 3 hours old. Run `ovenbird backup create` on a central host to see the error."
          description: "A restore would lose the changes since the last backup."
          page: docs/runbooks/OvenbirdBackupOld.md

      - alert: OvenbirdBackupExport
        expr: |
          max without (instance) (ovenbird_backup_export_failed) == 1
            or min without (instance) (abs(time() - ovenbird_backup_exported_timestamp_seconds)) > 3 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backups of {{ $labels.host }} are not copied off site. Run `ovenbird backup list` there."
          description: "The loss of the site would lose the changes since the last copy."
          page: docs/runbooks/OvenbirdBackupExport.md

      - alert: OvenbirdDisk
        expr: max without (instance) (ovenbird_reasons{rule=~"database.disk|database.disk_stalled"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A database disk is nearly full or too slow. Run `ovenbird status` to identify the host."
          description: "The host's database members stop before the disk is full. A slow disk delays changes and causes elections."
          page: docs/runbooks/OvenbirdDisk.md

      - alert: OvenbirdDiskFilling
        expr: predict_linear(ovenbird_database_disk_free_bytes[6h], 3 * 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of database {{ $labels.database }} on {{ $labels.host }} will be full within 3 days. Run `ovenbird metrics | grep bytes` there to see whether the database is growing."
          description: "There is no impact yet. The host's database members stop when the disk is nearly full."
          page: docs/runbooks/OvenbirdDiskFilling.md

      - alert: OvenbirdClock
        # Use the median: a central host with a wrong clock sees all other clocks as wrong.
        expr: abs(quantile without (instance) (0.5, ovenbird_clock_ahead_seconds)) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock on {{ $labels.host }} is off by {{ $value | humanizeDuration }}. Run `ovenbird status` to see the direction, and `timedatectl` on the host to check NTP."
          description: "Certificate checks, the order of events and automatic database repairs depend on the clocks."
          page: docs/runbooks/OvenbirdClock.md

      - alert: OvenbirdCertificateEnds
        expr: ovenbird_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "Certificate {{ $labels.certificate }}.pem on {{ $labels.host }} expires in {{ $value | humanizeDuration }}. Run `ovenbird cert list` to see why it was not renewed."
          description: "After it expires, the other hosts reject this host's connections."
          page: docs/runbooks/OvenbirdCertificateEnds.md

      # These two catch-all alerts cover every health reason that has no alert above, and wait longer than those.
      - alert: OvenbirdDown
        expr: |
          min without (instance) (ovenbird_verdict) == 2
          unless on (job) ALERTS{alertstate="firing", severity="critical", alertname=~"Ovenbird.+", alertname!="OvenbirdDown"}
        for: 6m
        labels: {severity: critical}
        annotations:
          summary: "The cluster is DOWN. Run `ovenbird status` to see the cause and the steps to take."
          description: "No other critical alert explains it. An inconsistent database leader is the most likely cause."
          page: docs/runbooks/OvenbirdDown.md

      - alert: OvenbirdDegraded
        # Ignores the effects of a drain or pause. Alerts about faults suppress it; reminders do not.
        expr: |
          count without (instance, rule) (
            ovenbird_reasons{rule!="router.drained_standby"}
            unless (
              ovenbird_reasons{rule=~"controller.behind|chassis.daemon_dead|northd.missing|router.moved|gateway.held_down"}
              and on (job) ovenbird_paused == 1
            )
            unless (ovenbird_reasons{rule="certificate.ending"} and on (job) ALERTS{alertname="OvenbirdCertificateEnds"})
          )
          unless on (job) ovenbird_reasons{rule="router.last_gateway"}
          unless on (job) ALERTS{
            alertstate="firing", severity!="info", alertname=~"Ovenbird.+",
            alertname!~"Ovenbird(Degraded|NoStandby|GatewayDrained|Paused|Elections|BackupOld|BackupExport|DiskFilling|Clock|CertificateEnds|ChangesLost)"
          }
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is degraded. Run `ovenbird status` on each central host to find the cause."
          description: "No other alert explains it. Redundancy may be reduced, or a measurement may be missing."
          page: docs/runbooks/OvenbirdDegraded.md
