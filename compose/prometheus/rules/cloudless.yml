# Alerts: what is wrong, how bad that is, and where it says what to do. `critical`: somebody should look now; `warning`: today.
# Each has a runbook under docs/runbooks, and cases in tests/unit/monitoring that show when it fires and when it does not.
groups:
  # Who leads. Scrapes of two coordinators are seconds apart, so a handover may look like two leaders, or none, for
  # a moment.
  - name: cloudless-leading
    rules:
      - alert: CloudlessNoLeader
        expr: absent(cloudless_coordinator_is_leader == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No coordinator leads"
          description: "No coordinator says that it leads. Tasks run on and reads are answered, but nothing is placed, moved or replaced."
          runbook_url: docs/runbooks/CloudlessNoLeader.md
      - alert: CloudlessSeveralLeaders
        expr: count(cloudless_coordinator_is_leader == 1) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} coordinators say that they lead"
          description: "More than one coordinator has said for longer than any handover takes that it leads. The fence lets only one of them write."
          runbook_url: docs/runbooks/CloudlessSeveralLeaders.md
      - alert: CloudlessSplitBrain
        expr: 'count(count by (etcd_cluster_id) (cloudless_coordinator_info{etcd_cluster_id!=""})) > 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The coordinators belong to {{ $value }} clusters"
          description: "Coordinators that should be one cluster have different cluster ids: each part decides for itself."
          runbook_url: docs/runbooks/CloudlessSplitBrain.md
      - alert: CloudlessTermsDiffer
        expr: 'count(count_values("term", cloudless_coordinator_term > 0)) > 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The coordinators know different leaders"
          description: "Coordinators have known the leaders of {{ $value }} different terms for a minute: at least one is cut off from the others and shows an old state."
          runbook_url: docs/runbooks/CloudlessTermsDiffer.md
      - alert: CloudlessLeadershipUnsteady
        expr: max(increase(cloudless_coordinator_leader_changes_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "The leader changes again and again"
          description: "About {{ printf \"%.0f\" $value }} terms began within 15 minutes. Each costs the decisions that were under way."
          runbook_url: docs/runbooks/CloudlessLeadershipUnsteady.md

  # The members of etcd. Counted as the coordinator sees them that sees most: one that is cut off takes all others
  # for dead.
  - name: cloudless-members
    rules:
      - alert: CloudlessQuorumAtRisk
        expr: max(cloudless_coordinator_quorum_spare) < 1 and max(cloudless_coordinator_voters) > 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ if lt $value 0.0 }}The majority of the members is lost{{ else }}The next loss of a member stops all writes{{ end }}"
          description: "{{ if lt $value 0.0 }}Nothing can be written until a majority of the voters is healthy. Tasks run on.{{ else }}Only a bare majority of the voters is healthy.{{ end }}"
          runbook_url: docs/runbooks/CloudlessQuorumAtRisk.md
      - alert: CloudlessMemberDown
        expr: 'max by (member) (cloudless_coordinator_member_healthy{role="voter"}) == 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} is unhealthy"
          description: "No coordinator has seen the voter {{ $labels.member }} healthy for a minute: it is down, cut off, or its etcd does not work."
          runbook_url: docs/runbooks/CloudlessMemberDown.md
      - alert: CloudlessLearnerStuck
        expr: |
          max by (member) (
            cloudless_coordinator_member_healthy{role="learner"} and on (instance) cloudless_coordinator_is_leader == 1
          ) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Learner {{ $labels.member }} does not catch up"
          description: "The learner {{ $labels.member }} has been a member for ten minutes and is not ready to vote."
          runbook_url: docs/runbooks/CloudlessLearnerStuck.md
      - alert: CloudlessEtcdRestarting
        expr: increase(cloudless_coordinator_etcd_restarts_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "etcd of {{ $labels.instance }} keeps ending"
          description: "The coordinator {{ $labels.instance }} started its etcd again {{ printf \"%.0f\" $value }} times within 15 minutes."
          runbook_url: docs/runbooks/CloudlessEtcdRestarting.md

  # Each coordinator's own copy of the state.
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
          summary: "{{ $labels.instance }} lags behind"
          description: "{{ $labels.instance }} has {{ $value }} committed entries or revisions still to apply: it answers late, and writes through it wait."
          runbook_url: docs/runbooks/CloudlessApplyLag.md
      - alert: CloudlessStateStale
        expr: cloudless_coordinator_state_staleness_seconds > 5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is cut off from the store"
          description: "{{ $labels.instance }} last knew its state to be complete {{ $value | humanizeDuration }} ago. It has sent its agents away and answers stale reads only."
          runbook_url: docs/runbooks/CloudlessStateStale.md

  # etcd's disk and room. Times of a disk that is good for etcd: fsync under 10 ms in 99 of 100 cases.
  - name: cloudless-store
    rules:
      - alert: CloudlessFsyncSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk under etcd of {{ $labels.instance }} is slow"
          description: "One fsync of etcd's log in a hundred takes {{ $value | humanizeDuration }} or more on {{ $labels.instance }}. Elections follow when that comes near the election timeout."
          runbook_url: docs/runbooks/CloudlessFsyncSlow.md
      - alert: CloudlessCommitsSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(cloudless_coordinator_commit_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes through {{ $labels.instance }} are slow"
          description: "One transaction in a hundred takes {{ $value | humanizeDuration }} or more through {{ $labels.instance }}."
          runbook_url: docs/runbooks/CloudlessCommitsSlow.md
      - alert: CloudlessStoreFilling
        expr: |
          cloudless_coordinator_etcd_db_in_use_bytes / cloudless_coordinator_etcd_quota_bytes > 0.7
          or
          cloudless_coordinator_quota_left_seconds >= 0 and cloudless_coordinator_quota_left_seconds < 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The store of {{ $labels.instance }} fills"
          description: "The store is more than 70 % full, or will be full within a day if it goes on like this. At 90 % users' writes are refused."
          runbook_url: docs/runbooks/CloudlessStoreFilling.md
      - alert: CloudlessWritesRefused
        expr: |
          cloudless_coordinator_writes_refused == 1
          or
          max by (instance) (cloudless_coordinator_etcd_alarms) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes"
          description: "The store has no free space, or etcd has raised an alarm (NOSPACE, CORRUPT). Reads and deletions work."
          runbook_url: docs/runbooks/CloudlessWritesRefused.md

  # Certificates and backups. Certificates live for a day and are renewed at half of that: one with less than four
  # hours left is not being renewed.
  - name: cloudless-trust
    rules:
      - alert: CloudlessCertificateExpiring
        expr: |
          ({__name__=~"cloudless_(coordinator|agent)_certificate_expiry_timestamp_seconds",certificate="own"} > 0) - time() < 14400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} is not renewed"
          description: "The certificate of {{ $labels.instance }} runs out in {{ $value | humanizeDuration }}. Afterwards nobody talks to it; its tasks run on."
          runbook_url: docs/runbooks/CloudlessCertificateExpiring.md
      - alert: CloudlessAuthorityExpiring
        expr: |
          min((cloudless_coordinator_certificate_expiry_timestamp_seconds{certificate="authority"} > 0) - time()) < 2592000
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate authority of the cluster runs out"
          description: "A CA is good for {{ $value | humanizeDuration }} more. The leader should have replaced it by now."
          runbook_url: docs/runbooks/CloudlessAuthorityExpiring.md
      - alert: CloudlessRouteCertificateAtRisk
        expr: max(cloudless_coordinator_route_certificates_at_risk) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of a route is missing or not renewed"
          description: "{{ $value }} hosts have no valid certificate, or one that should have been replaced by now."
          runbook_url: docs/runbooks/CloudlessRouteCertificateAtRisk.md
      - alert: CloudlessRouteCertificateExpiring
        expr: min by (host) (cloudless_coordinator_route_certificate_expiry_timestamp_seconds) - time() < 10800
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.host }} runs out"
          description: "The certificate of {{ $labels.host }} has less than three hours left. Afterwards browsers refuse it."
          runbook_url: docs/runbooks/CloudlessRouteCertificateExpiring.md
      - alert: CloudlessBackupOld
        expr: |
          max(cloudless_coordinator_backup_age_seconds) > 3 * max(cloudless_coordinator_backup_interval_seconds)
            and max(cloudless_coordinator_backup_interval_seconds) > 0
          or
          max(cloudless_coordinator_backup_age_seconds) < 0 and max(cloudless_coordinator_backup_interval_seconds) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "There is no recent backup"
          description: "Three intervals of the schedule have passed without a backup, or there never was one."
          runbook_url: docs/runbooks/CloudlessBackupOld.md
      - alert: CloudlessBackupFailing
        expr: max(cloudless_coordinator_backup_failures_in_a_row) >= 2 or max(cloudless_coordinator_backup_damaged) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled backups fail or are damaged"
          description: "At least two scheduled backups in a row failed, or the newest one was found damaged where it lies."
          runbook_url: docs/runbooks/CloudlessBackupFailing.md

  # Disks of coordinators and nodes. Without space etcd ends, and nodes start no tasks.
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
          description: "The disk under the data directory of {{ $labels.instance }} has less than a tenth and less than 20 GB free. Without space a coordinator's etcd ends, and a node starts no tasks."
          runbook_url: docs/runbooks/CloudlessDiskFilling.md

  # Nodes and their agents; counted by the leader.
  - name: cloudless-nodes
    rules:
      - alert: CloudlessNodesOffline
        expr: |
          max(cloudless_coordinator_nodes{phase="OFFLINE"} and on (instance) cloudless_coordinator_is_leader == 1) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are offline"
          description: "The leader has had no heartbeat of {{ $value }} nodes for longer than the node timeout. Their tasks are replaced elsewhere after `lostAfter`."
          runbook_url: docs/runbooks/CloudlessNodesOffline.md
      - alert: CloudlessAgentCutOff
        expr: cloudless_agent_contact_lost_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches no coordinator"
          description: "The agent {{ $labels.instance }} has heard no coordinator for {{ $value | humanizeDuration }}. Its tasks run on."
          runbook_url: docs/runbooks/CloudlessAgentCutOff.md
      - alert: CloudlessNodeRefusesStarts
        expr: cloudless_agent_starts_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot start tasks"
          description: "The disk of the agent {{ $labels.instance }} is full or read-only, or its journal cannot be written. What runs there goes on."
          runbook_url: docs/runbooks/CloudlessNodeRefusesStarts.md
      - alert: CloudlessServiceMapStale
        expr: cloudless_agent_service_map_lag_seconds > 30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not apply the service map"
          description: "A change has waited for {{ $value | humanizeDuration }} on {{ $labels.instance }}. Connections from there may go to tasks that have ended."
          runbook_url: docs/runbooks/CloudlessServiceMapStale.md
      # A node without root has neither kernel rules nor names: those count only where they have been working.
      - alert: CloudlessNodeNetworkFault
        expr: >-
          cloudless_agent_network_fault{part=~"proxy|ports|disk"} == 1
          or (cloudless_agent_network_fault == 1 and avg_over_time(cloudless_agent_network_fault[1d]) < 0.5)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The service network of {{ $labels.instance }} has a fault: {{ $labels.part }}"
          description: "The part {{ $labels.part }} does not work on {{ $labels.instance }}. `cloudless node describe` says why."
          runbook_url: docs/runbooks/CloudlessNodeNetworkFault.md

  # Workloads and their tasks.
  - name: cloudless-work
    rules:
      - alert: CloudlessTasksUnplaced
        expr: sum by (reason) (cloudless_coordinator_tasks_unplaced) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks cannot be placed: {{ $labels.reason }}"
          description: "For ten minutes {{ $value }} tasks could not be placed. The most frequent reason: {{ $labels.reason }}."
          runbook_url: docs/runbooks/CloudlessTasksUnplaced.md
      - alert: CloudlessWorkloadUnwell
        expr: |
          max by (namespace, workload) (max_over_time(cloudless_coordinator_workload_replicas_unwell[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.workload }} has {{ $value }} replicas that do not work"
          description: "For ten minutes {{ $value }} replicas of {{ $labels.namespace }}/{{ $labels.workload }} have failed, not become ready, or had no node."
          runbook_url: docs/runbooks/CloudlessWorkloadUnwell.md
      - alert: CloudlessRolloutStuck
        expr: |
          max(cloudless_coordinator_rollout_stalled_seconds) > 900
          or
          max(cloudless_coordinator_rollouts{phase="FAILED"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A rollout makes no progress"
          description: "A rollout has made no progress for a quarter of an hour, or has failed with nothing good to put back."
          runbook_url: docs/runbooks/CloudlessRolloutStuck.md
      - alert: CloudlessCrashLoop
        expr: max(max_over_time(cloudless_coordinator_tasks_crash_looping[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks end again and again"
          description: "{{ $value }} tasks have been started four times or more and wait to be started again."
          runbook_url: docs/runbooks/CloudlessCrashLoop.md

  # What cannot be scraped tells nothing, and most alerts above stay silent about it.
  - name: cloudless-targets
    rules:
      - alert: CloudlessTargetDown
        expr: 'up{job=~"cloudless-coordinator|cloudless-agent|etcd"} == 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} cannot be scraped"
          description: "Prometheus gets no metrics of {{ $labels.instance }} (job {{ $labels.job }})."
          runbook_url: docs/runbooks/CloudlessTargetDown.md
