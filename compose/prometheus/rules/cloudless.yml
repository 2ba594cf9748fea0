# Alerting rules for cloudless. A `critical` alert needs immediate attention, and a `warning` should be handled the same
# day. Each alert has a runbook in docs/runbooks. The test cases in tests/unit/monitoring show when each alert fires.
#
# Where `cloudless status` has a rule, the alert reads its result from the problem metrics. The exceptions are the alerts
# that must fire without a working coordinator, and those that need a label or a threshold that the problem lacks.
groups:
  # Leader election. Coordinators are scraped seconds apart, so a leader change may briefly look like two leaders or no
  # leader.
  - name: cloudless-leading
    rules:
      - alert: CloudlessNoLeader
        expr: absent(cloudless_coordinator_is_leader == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader"
          description: "No coordinator reports that it is the leader. Tasks keep running and reads still work, but no tasks are scheduled, moved or replaced."
          runbook_url: docs/runbooks/CloudlessNoLeader.md
      - alert: CloudlessSeveralLeaders
        expr: count(cloudless_coordinator_is_leader == 1) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} coordinators claim to be the leader"
          description: "More than one coordinator has claimed to be the leader for longer than a leader change can take. Fencing ensures that only one of these coordinators can write."
          runbook_url: docs/runbooks/CloudlessSeveralLeaders.md
      - alert: CloudlessSplitBrain
        expr: 'count(count by (etcd_cluster_id) (cloudless_coordinator_info{etcd_cluster_id!=""})) > 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The coordinators belong to {{ $value }} different clusters"
          description: "Coordinators that should form one cluster report different etcd cluster IDs. Each of the separate clusters makes decisions independently."
          runbook_url: docs/runbooks/CloudlessSplitBrain.md
      - alert: CloudlessTermsDiffer
        expr: 'count(count_values("term", cloudless_coordinator_term > 0)) > 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The coordinators disagree about the current leader"
          description: "The coordinators have reported {{ $value }} different leadership terms for a minute. At least one coordinator has lost contact with the others and is serving outdated state."
          runbook_url: docs/runbooks/CloudlessTermsDiffer.md
      - alert: CloudlessLeadershipUnsteady
        expr: max(increase(cloudless_coordinator_leader_changes_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "The leader changes frequently"
          description: "The leader changed about {{ printf \"%.0f\" $value }} times within 15 minutes. Each leader change discards the decisions that were in progress."
          runbook_url: docs/runbooks/CloudlessLeadershipUnsteady.md

  # etcd members. These rules use the highest value that any coordinator reports, because an isolated coordinator
  # reports all other members as dead.
  - name: cloudless-members
    rules:
      - alert: CloudlessQuorumAtRisk
        expr: max(cloudless_coordinator_quorum_spare) < 1 and max(cloudless_coordinator_voters) > 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ if lt $value 0.0 }}The cluster has lost its quorum{{ else }}One more member failure will stop all writes{{ end }}"
          description: "{{ if lt $value 0.0 }}Writes fail until a majority of the voters is healthy again. Tasks keep running.{{ else }}The cluster has only the minimum number of healthy voters that it needs for a quorum.{{ end }}"
          runbook_url: docs/runbooks/CloudlessQuorumAtRisk.md
      - alert: CloudlessMemberDown
        expr: 'max by (member) (cloudless_coordinator_member_healthy{role="voter"}) == 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "etcd member {{ $labels.member }} is unhealthy"
          description: "No coordinator has reported voter {{ $labels.member }} as healthy for a minute. Its coordinator is down or unreachable, or its etcd process is not working."
          runbook_url: docs/runbooks/CloudlessMemberDown.md
      - alert: CloudlessLearnerStuck
        expr: |
          max by (member) (
            cloudless_coordinator_member_healthy{role="learner"} and on (instance) cloudless_coordinator_is_leader == 1
          ) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Learner {{ $labels.member }} is not catching up"
          description: "Learner {{ $labels.member }} joined at least ten minutes ago and is still not ready to become a voter."
          runbook_url: docs/runbooks/CloudlessLearnerStuck.md
      - alert: CloudlessEtcdRestarting
        expr: |
          label_replace(cloudless_coordinator_problem_active{kind="etcd-restarting"}, "coordinator", "$1", "subject", "(.*)")
            and on (instance, coordinator) cloudless_coordinator_info
        labels: {severity: warning}
        annotations:
          summary: "etcd on {{ $labels.instance }} is crashing repeatedly"
          description: "The etcd member of coordinator {{ $labels.subject }} has crashed at least three times within 15 minutes."
          runbook_url: docs/runbooks/CloudlessEtcdRestarting.md

  # Each coordinator's in-memory copy of the cluster state.
  - name: cloudless-state
    rules:
      - alert: CloudlessApplyLag
        expr: |
          raft_commit_index - raft_applied_index > 1000
          or
          cloudless_coordinator_state_lag_revisions > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slow to apply changes"
          description: "{{ $labels.instance }} has not yet applied {{ $value }} committed Raft entries or store revisions. Reads and writes through this coordinator are delayed."
          runbook_url: docs/runbooks/CloudlessApplyLag.md
      - alert: CloudlessStateStale
        expr: cloudless_coordinator_state_staleness_seconds > 5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost contact with etcd"
          description: "{{ $labels.instance }} last confirmed that its state was up to date {{ $value | humanizeDuration }} ago. The coordinator has redirected its agents to other coordinators and serves only stale reads."
          runbook_url: docs/runbooks/CloudlessStateStale.md

  # etcd disk latency and free space. On a disk that is suitable for etcd, 99% of fsync calls take less than 10 ms.
  - name: cloudless-store
    rules:
      - alert: CloudlessFsyncSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The etcd disk on {{ $labels.instance }} is slow"
          description: "The 99th percentile of the fsync latency of the etcd log on {{ $labels.instance }} is {{ $value | humanizeDuration }}. If the latency approaches the election timeout, it triggers leader elections."
          runbook_url: docs/runbooks/CloudlessFsyncSlow.md
      - alert: CloudlessCommitsSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(cloudless_coordinator_commit_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes through {{ $labels.instance }} are slow"
          description: "The 99th percentile of the transaction latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook_url: docs/runbooks/CloudlessCommitsSlow.md
      - alert: CloudlessStoreFilling
        expr: |
          max without (kind, severity) (cloudless_coordinator_problems{kind="etcd-filling"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The etcd database on {{ $labels.instance }} is approaching its quota"
          description: "The etcd database is more than 70% full, or it will be full within three days at the current growth rate. Writes from users are rejected when it is 90% full."
          runbook_url: docs/runbooks/CloudlessStoreFilling.md
      - alert: CloudlessWritesRefused
        expr: |
          cloudless_coordinator_writes_refused == 1
          or
          max by (instance) (cloudless_coordinator_etcd_alarms) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes"
          description: "The etcd database is out of space, or etcd has raised a NOSPACE or CORRUPT alarm. Reads and deletions still work."
          runbook_url: docs/runbooks/CloudlessWritesRefused.md

  # Certificates and backups. Coordinator and agent certificates are valid for one day and are renewed after twelve
  # hours. If a certificate has less than four hours left, its renewal is failing.
  - name: cloudless-trust
    rules:
      - alert: CloudlessCertificateExpiring
        expr: |
          ({__name__=~"cloudless_(coordinator|agent)_certificate_expiry_timestamp_seconds",certificate="own"} > 0) - time() < 14400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} is not being renewed"
          description: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. After it expires, other processes refuse to communicate with {{ $labels.instance }}. Tasks keep running."
          runbook_url: docs/runbooks/CloudlessCertificateExpiring.md
      - alert: CloudlessAuthorityExpiring
        expr: |
          max(cloudless_coordinator_problems{kind="authority-expiring"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate authority of the cluster is about to expire"
          description: "A certificate authority expires within 30 days. The leader should already have rotated it."
          runbook_url: docs/runbooks/CloudlessAuthorityExpiring.md
      - alert: CloudlessRouteCertificateAtRisk
        expr: |
          max(sum by (instance) (cloudless_coordinator_problems{kind=~"certificate-.*"})) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A route's certificate is missing or overdue for renewal"
          description: "{{ $value }} host names have no valid certificate or have a certificate that is overdue for renewal."
          runbook_url: docs/runbooks/CloudlessRouteCertificateAtRisk.md
      - alert: CloudlessRouteCertificateExpiring
        expr: min by (host) (cloudless_coordinator_route_certificate_expiry_timestamp_seconds) - time() < 10800
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The certificate for {{ $labels.host }} is about to expire"
          description: "The certificate for {{ $labels.host }} has expired or will expire within three hours. Browsers reject expired certificates."
          runbook_url: docs/runbooks/CloudlessRouteCertificateExpiring.md
      - alert: CloudlessBackupOld
        expr: |
          max(cloudless_coordinator_problems{kind="backup-overdue"}) > 0
          or
          max(cloudless_coordinator_backup_age_seconds) < 0 and max(cloudless_coordinator_backup_interval_seconds) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "There is no recent backup"
          description: "The latest backup is more than three backup intervals old, or no backup has ever been created."
          runbook_url: docs/runbooks/CloudlessBackupOld.md
      - alert: CloudlessBackupFailing
        expr: |
          max(cloudless_coordinator_problems{kind=~"backup-(failing|damaged)"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled backups are failing or damaged"
          description: "At least two scheduled backups in a row have failed, or the newest backup on the backup target is damaged."
          runbook_url: docs/runbooks/CloudlessBackupFailing.md

  # Coordinator and node disks. When a disk is full, etcd exits and nodes cannot start tasks.
  - name: cloudless-disks
    rules:
      - alert: CloudlessDiskFilling
        expr: |
          cloudless_coordinator_disk_free_bytes / cloudless_coordinator_disk_size_bytes < 0.1
            and cloudless_coordinator_disk_free_bytes < 2e10
          or
          cloudless_agent_disk_free_bytes / cloudless_agent_disk_size_bytes < 0.1
            and cloudless_agent_disk_free_bytes < 2e10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: "The disk that holds the data directory of {{ $labels.instance }} has less than 10% and less than 20 GB of free space. When the disk is full, a coordinator's etcd member exits and a node cannot start tasks."
          runbook_url: docs/runbooks/CloudlessDiskFilling.md

  # Nodes and their agents. Alerts on agent metrics also fire while no coordinator is running.
  - name: cloudless-nodes
    rules:
      - alert: CloudlessNodesOffline
        expr: |
          max(
            cloudless_coordinator_problems{kind="node-offline"}
            unless on (instance) cloudless_coordinator_state_staleness_seconds > 5
          ) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are offline"
          description: "The leader has received no heartbeat from {{ $value }} nodes for longer than the node timeout. Their tasks are replaced on other nodes after the `lostAfter` period."
          runbook_url: docs/runbooks/CloudlessNodesOffline.md
      - alert: CloudlessAgentCutOff
        expr: cloudless_agent_contact_lost_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach any coordinator"
          description: "Agent {{ $labels.instance }} has had no contact with any coordinator for {{ $value | humanizeDuration }}. Its tasks keep running."
          runbook_url: docs/runbooks/CloudlessAgentCutOff.md
      - alert: CloudlessStandbyNotReady
        expr: |
          max by (namespace, volume) (label_replace(label_replace(
            cloudless_coordinator_problem_active{kind=~"volume-(standby-.*|primary-down)"},
            "namespace", "$1", "subject", "([^/]+)/.*"), "volume", "$1", "subject", "[^/]+/(.*)"
          ))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The standby of volume {{ $labels.namespace }}/{{ $labels.volume }} is not ready"
          description: "The standby has been incomplete, lagging or unusable for ten minutes. Run `cloudless status` to see the cause."
          runbook_url: docs/runbooks/CloudlessStandbyNotReady.md
      - alert: CloudlessVolumeFailedOver
        expr: |
          max(cloudless_coordinator_problems{kind="volume-failed-over"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} volume failovers have not been acknowledged"
          description: "A standby was promoted, so recent writes may be missing. Run `cloudless status` to see the affected volumes."
          runbook_url: docs/runbooks/CloudlessVolumeFailedOver.md
      - alert: CloudlessNodeRefusesStarts
        expr: cloudless_agent_starts_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot start tasks"
          description: "The disk of agent {{ $labels.instance }} is full or read-only, or the agent cannot write its journal. Existing tasks keep running."
          runbook_url: docs/runbooks/CloudlessNodeRefusesStarts.md
      - alert: CloudlessServiceMapStale
        expr: cloudless_agent_service_map_lag_seconds > 30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not applying service map updates"
          description: "A service map update has been pending on {{ $labels.instance }} for {{ $value | humanizeDuration }}. Connections from this node may go to stopped tasks."
          runbook_url: docs/runbooks/CloudlessServiceMapStale.md
      # An agent without root privileges never has kernel rules or DNS. These two components therefore trigger the alert
      # only on nodes where they worked for most of the last day.
      - alert: CloudlessNodeNetworkFault
        expr: >-
          cloudless_agent_network_fault{part=~"proxy|ports|disk"} == 1
          or (cloudless_agent_network_fault == 1 and avg_over_time(cloudless_agent_network_fault[1d]) < 0.5)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Service network component {{ $labels.part }} has failed on {{ $labels.instance }}"
          description: "The {{ $labels.part }} component of the service network is not working on {{ $labels.instance }}. Run `cloudless node describe` to see the error."
          runbook_url: docs/runbooks/CloudlessNodeNetworkFault.md

  # Workloads and their tasks.
  - name: cloudless-work
    rules:
      - alert: CloudlessTasksUnplaced
        expr: sum by (reason) (cloudless_coordinator_tasks_unplaced) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks cannot be scheduled: {{ $labels.reason }}"
          description: "{{ $value }} tasks have been waiting for a suitable node for ten minutes. The most common reason is {{ $labels.reason }}."
          runbook_url: docs/runbooks/CloudlessTasksUnplaced.md
      - alert: CloudlessWorkloadUnwell
        expr: |
          max by (namespace, workload) (label_replace(label_replace(
            max_over_time(cloudless_coordinator_problem_active{kind=~"workload-.*", severity!="warning"}[5m]),
            "namespace", "$1", "subject", "([^/]+)/.*"), "workload", "$1", "subject", "[^/]+/(.*)"
          ))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.workload }} has unhealthy replicas"
          description: "Replicas of {{ $labels.namespace }}/{{ $labels.workload }} have been failing, not ready or unschedulable for ten minutes."
          runbook_url: docs/runbooks/CloudlessWorkloadUnwell.md
      - alert: CloudlessRolloutStuck
        expr: |
          max(cloudless_coordinator_rollout_stalled_seconds) > 900
          or
          max(cloudless_coordinator_problems{kind=~"(rollout|release)-failed", severity!="warning"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A rollout is not making progress"
          description: "A rollout has made no progress for 15 minutes, or a rollout or release has failed and was not rolled back."
          runbook_url: docs/runbooks/CloudlessRolloutStuck.md
      - alert: CloudlessCrashLoop
        expr: |
          max(sum by (instance) (cloudless_coordinator_problems{kind=~"workload-(crash-looping|restarting)"})) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} workloads keep crashing or failing to start"
          description: "Tasks of {{ $value }} workloads have crashed three times in a row or within an hour. Run `cloudless status` to see the cause."
          runbook_url: docs/runbooks/CloudlessCrashLoop.md

  # Every other problem. The excluded kinds have their own alerts. A coordinator with stale state is ignored.
  - name: cloudless-problems
    rules:
      - alert: CloudlessOutage
        expr: |
          max by (kind) (
            cloudless_coordinator_problems{severity="critical", kind!~"no-(quorum|leader)|etcd-full"}
            unless on (instance) cloudless_coordinator_state_staleness_seconds > 5
          ) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has {{ $value }} critical problems of the kind {{ $labels.kind }}"
          description: "A problem of the kind {{ $labels.kind }} has lasted for two minutes. Run `cloudless status` to see the affected objects and the fix."
          runbook_url: docs/runbooks/CloudlessOutage.md
      - alert: CloudlessProblemPersists
        expr: |
          max by (kind) (
            cloudless_coordinator_problems{severity!="warning", kind!~"(workload|certificate|volume-standby)-.*|no-(quorum|leader)|etcd-full|node-offline|tasks-unplaced|coordinator-(down|unhealthy)|(rollout|release)-failed|backup-(failing|damaged|overdue)"}
            unless on (instance) cloudless_coordinator_state_staleness_seconds > 5
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has {{ $value }} problems of the kind {{ $labels.kind }}"
          description: "A problem of the kind {{ $labels.kind }} has lasted for five minutes. Run `cloudless status` to see the affected objects and the fix."
          runbook_url: docs/runbooks/CloudlessProblemPersists.md
      - alert: CloudlessWarningPersists
        expr: |
          max by (kind) (
            cloudless_coordinator_problems{severity="warning", kind!~"(certificate|volume-standby)-.*|etcd-(filling|restarting)|authority-expiring|volume-failed-over"}
            unless on (instance) cloudless_coordinator_state_staleness_seconds > 5
          ) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has {{ $value }} warnings of the kind {{ $labels.kind }}"
          description: "A problem of the kind {{ $labels.kind }} has lasted for an hour. Run `cloudless status` to see the affected objects and the fix."
          runbook_url: docs/runbooks/CloudlessWarningPersists.md

  # Most of the alerts above cannot fire for a process that Prometheus cannot scrape.
  - name: cloudless-targets
    rules:
      - alert: CloudlessTargetDown
        expr: 'up{job=~"cloudless-coordinator|cloudless-agent|etcd"} == 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} cannot be scraped"
          description: "Prometheus receives no metrics from {{ $labels.instance }} (job {{ $labels.job }})."
          runbook_url: docs/runbooks/CloudlessTargetDown.md
