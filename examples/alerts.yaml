# Prometheus alerts for an Ovenbird cluster. Every central host reports on the whole cluster; most alerts use the one
# that sees most, so a host that is cut off raises none for what it cannot see.
# Severity info is about a guest, not the cluster: do not route it to a pager.
groups:
  - name: ovenbird
    rules:
      - alert: OvenbirdStatusUnknown
        expr: absent(ovenbird_verdict)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No central host says how the cluster is. Type `ovenbird status` on one of them."
          page: docs/recover.md

      - alert: OvenbirdNoLeader
        expr: max without (instance) (sum without (host) (ovenbird_database_member_leader)) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Database {{ $labels.database }} has no leader: nothing can be changed, packets go on. `ovenbird status` names the hosts to bring back."
          page: docs/databases.md#without-a-quorum

      - alert: OvenbirdSeveralLeaders
        expr: max without (instance) (sum without (host) (ovenbird_database_member_leader)) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} members claim to lead database {{ $labels.database }}. `ovenbird status` names them."
          page: docs/databases.md

      - alert: OvenbirdMemberDown
        # Without a leader no member takes part: that is another alert.
        expr: |
          min without (database) (
            max without (instance) (ovenbird_database_member_up)
            unless on (database) max without (instance) (sum without (host) (ovenbird_database_member_leader)) == 0
          ) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.host }} takes no part in a database. `ovenbird host list` tells how many more may fail."
          page: docs/databases.md

      - alert: OvenbirdElections
        # Terms also grow while nobody can be elected: that is another alert.
        expr: |
          max without (instance) (changes((
            ovenbird_database_term
            and on (instance, database) sum without (host) (ovenbird_database_member_leader) > 0
          )[1h:15s])) >= 5
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} elected a leader {{ $value }} times within an hour. `ovenbird status` names slow disks; see also the load of the central hosts and the network between them."
          page: docs/databases.md

      - alert: OvenbirdNorthdNotActive
        # It needs NB and SB. While one of them cannot be asked, that may be the active one.
        expr: |
          max without (instance, host) (ovenbird_northd_active) == 0
          and on (job) ovenbird_reasons{rule=~"northd[.](none_active|taking_over|hangs|missing)"}
          unless on (job)
            max without (instance) (sum without (host) (ovenbird_database_member_leader{database=~"nb|sb"})) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No ovn-northd is active: no change reaches a host, packets go on. `ovenbird status` says what each of them does."
          page: docs/architecture.md#processes

      - alert: OvenbirdControllerNotActive
        # It needs NB.
        expr: |
          max without (instance, host) (ovenbird_controller_active) == 0
          unless on (job)
            max without (instance) (sum without (host) (ovenbird_database_member_leader{database="nb"})) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "No controller acts: what is declared waits. `ovenbird status` says why."
          page: docs/architecture.md#who-acts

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
          summary: "What is declared is not in force{{ with $labels.host }} on {{ . }}{{ end }}. `ovenbird status` says what is in the way."
          page: docs/networks.md#when-it-goes-wrong

      - alert: OvenbirdHostGone
        expr: min without (instance) (ovenbird_host_silent_seconds) > 30
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.host }} gives no sign: it is off, cut off, or its agent does not run. `ovenbird status` says whether others still hear it."
          page: docs/failover.md#what-happens-when-x-dies

      - alert: OvenbirdRouterDown
        expr: max without (instance) (ovenbird_reasons{rule=~"(foreign_)?router.no_gateway"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} routers have no gateway: their networks are cut off from outside. `ovenbird gateway list` shows what gateways lack."
          page: docs/failover.md#what-happens-when-x-dies

      - alert: OvenbirdDataPath
        # A host that is down is left to OvenbirdHostGone, missing measurements to OvenbirdDegraded.
        expr: |
          max without (instance) (
            ovenbird_reasons{
              rule=~"(tunnel|address|workload)[.].*|foreign_router.bad_gateway|gateway.not_learnt|host.(no_flows|uplink)",
              rule!="workload.host_down"
            }
            unless ovenbird_reasons_unknown
          ) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Workloads lose traffic ({{ $labels.rule }}). `ovenbird status` names the hosts, addresses or ports."
          page: docs/find-out-why.md

      - alert: OvenbirdLoadBalancerDown
        expr: max without (instance) (ovenbird_load_balancer_down{cause="cluster"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Load balancer {{ $labels.load_balancer }} has no live target because a host failed. `ovenbird status` names the host."
          page: docs/kinds.md#loadbalancer

      - alert: OvenbirdLoadBalancerNoTarget
        expr: |
          max without (instance) (ovenbird_load_balancer_down{cause="guests"}) == 1
          unless on (job, load_balancer) ovenbird_load_balancer_down{cause="cluster"} == 1
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "Load balancer {{ $labels.load_balancer }} has no live target: its guests are stopped or fail the health check. `ovenbird describe lb {{ $labels.load_balancer }}` lists them."
          page: docs/kinds.md#loadbalancer

      - alert: OvenbirdNoStandby
        expr: max without (instance) (sum without (rule) (ovenbird_reasons{rule=~"router.last_gateway|router.drained_standby"})) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} routers have no gateway left to fail over to. `ovenbird gateway list` shows which are dead or drained."
          page: docs/gateways.md

      - alert: OvenbirdGatewayUnfit
        expr: max without (instance) (ovenbird_gateway_unfit) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Something speaks against gateway {{ $labels.host }}. `ovenbird gateway list` says what it lacks."
          page: docs/failover.md#when-a-gateway-is-unfit

      - alert: OvenbirdGatewayDrained
        expr: max without (instance) (ovenbird_gateway_drained) == 1
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: "Gateway {{ $labels.host }} is still drained. `ovenbird gateway undrain {{ $labels.host }}` when the work on it is done."
          page: docs/gateways.md#work-on-a-gateway

      - alert: OvenbirdPaused
        expr: max without (instance) (ovenbird_paused) == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "The cluster is still paused: nothing is repaired, and what is declared waits. `ovenbird status` says why, `ovenbird resume` ends it."
          page: docs/pause.md

      - alert: OvenbirdBackupOld
        expr: time() - max without (instance, host) (ovenbird_backup_newest_timestamp_seconds) > 3 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No central host has made a backup for hours. `ovenbird backup create` on one of them says why."
          page: docs/recover.md#backups

      - alert: OvenbirdDisk
        expr: max without (instance) (ovenbird_reasons{rule="database.disk"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A disk under databases has too little room, or is too slow. `ovenbird status` names it."
          page: docs/recover.md#old-files

      - alert: OvenbirdDiskFilling
        expr: predict_linear(ovenbird_database_disk_free_bytes[6h], 3 * 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk under database {{ $labels.database }} of {{ $labels.host }} will be full within three days. `ovenbird metrics | grep bytes` there tells whether the database grows, or something else."
          page: docs/recover.md#old-files

      - alert: OvenbirdClock
        # Who is wrong itself finds all others wrong: what most central hosts say counts.
        expr: abs(quantile without (instance) (0.5, ovenbird_clock_ahead_seconds)) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.host }} is wrong by {{ $value | humanizeDuration }}: certificates and the order of events go by it. `ovenbird status` says which way; `timedatectl` there tells whether it follows a time server."
          page: docs/install.md

      - alert: OvenbirdCertificateEnds
        expr: ovenbird_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.certificate }}.pem of {{ $labels.host }} ends in {{ $value | humanizeDuration }}; daemons refuse it then. `ovenbird metrics | grep certificate` tells when."
          page: docs/cluster-file.md

      # The last two cover every reason of `ovenbird status` that has no alert above. They wait longer than those do.
      - alert: OvenbirdDown
        expr: |
          min without (instance) (ovenbird_verdict) == 2
          unless on (job) ALERTS{alertstate="firing", severity="critical", alertname=~"Ovenbird.+", alertname!="OvenbirdDown"}
        for: 6m
        labels: {severity: critical}
        annotations:
          summary: "The cluster is DOWN. `ovenbird status` says why, and what to do."
          page: docs/alerts.md#catch-all-alerts

      - alert: OvenbirdDegraded
        # Not for what a drain or a pause explains, nor beside an alert about a fault. Reminders do not silence it.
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
            alertname!~"Ovenbird(Degraded|NoStandby|GatewayDrained|Paused|Elections|BackupOld|DiskFilling|Clock|CertificateEnds)"
          }
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has not been HEALTHY for a while, and no other alert explains it. `ovenbird status` on each central host says why."
          page: docs/alerts.md#catch-all-alerts
