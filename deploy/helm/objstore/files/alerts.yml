# Prometheus rules for objstore. docs/monitoring.md explains the SLO, and docs/runbook.md has a section for each alert.
# The name of the scrape job must start with "objstore". Use one job for each store; `namespace` is optional.
groups:
  - name: objstore-availability
    rules:
      # The error budget: 99.9% of requests succeed. Change the objective here.
      - record: objstore:error_budget:ratio
        expr: vector(0.001)
      - record: objstore:request_errors:ratio_rate5m
        expr: |
          sum by (namespace, job) (rate(objstore_request_outcomes_total{outcome="server_error"}[5m]))
          / sum by (namespace, job) (rate(objstore_request_outcomes_total[5m]))
      - record: objstore:request_errors:ratio_rate30m
        expr: |
          sum by (namespace, job) (rate(objstore_request_outcomes_total{outcome="server_error"}[30m]))
          / sum by (namespace, job) (rate(objstore_request_outcomes_total[30m]))
      - record: objstore:request_errors:ratio_rate1h
        expr: |
          sum by (namespace, job) (rate(objstore_request_outcomes_total{outcome="server_error"}[1h]))
          / sum by (namespace, job) (rate(objstore_request_outcomes_total[1h]))
      - record: objstore:request_errors:ratio_rate6h
        expr: |
          sum by (namespace, job) (rate(objstore_request_outcomes_total{outcome="server_error"}[6h]))
          / sum by (namespace, job) (rate(objstore_request_outcomes_total[6h]))
      - record: objstore:request_errors:ratio_rate3d
        expr: |
          sum by (namespace, job) (rate(objstore_request_outcomes_total{outcome="server_error"}[3d]))
          / sum by (namespace, job) (rate(objstore_request_outcomes_total[3d]))
      # 2% of a 30-day budget in 1 hour, or 5% in 6 hours. The minimum of 10 errors keeps an idle store quiet.
      - alert: ObjstoreErrorBudgetFastBurn
        expr: |
          (
            objstore:request_errors:ratio_rate1h > 14.4 * scalar(objstore:error_budget:ratio)
            and objstore:request_errors:ratio_rate5m > 14.4 * scalar(objstore:error_budget:ratio)
          or
            objstore:request_errors:ratio_rate6h > 6 * scalar(objstore:error_budget:ratio)
            and objstore:request_errors:ratio_rate30m > 6 * scalar(objstore:error_budget:ratio)
          )
          and sum by (namespace, job) (increase(objstore_request_outcomes_total{outcome="server_error"}[6h])) >= 10
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Requests are failing.
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail with a server error."
          runbook: docs/runbook.md#objstoreerrorbudgetfastburn
      # 10% of the budget in 3 days.
      - alert: ObjstoreErrorBudgetSlowBurn
        expr: |
          objstore:request_errors:ratio_rate3d > scalar(objstore:error_budget:ratio)
          and objstore:request_errors:ratio_rate6h > scalar(objstore:error_budget:ratio)
          and sum by (namespace, job) (increase(objstore_request_outcomes_total{outcome="server_error"}[3d])) >= 10
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The availability objective is at risk.
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} failed in the last 3 days."
          runbook: docs/runbook.md#objstoreerrorbudgetslowburn

  - name: objstore-nodes
    rules:
      - alert: ObjstoreNodeDown
        expr: up{job=~"objstore.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A node is down.
          description: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook: docs/runbook.md#objstorenodedown
      - alert: ObjstoreNoTargets
        expr: absent(up{job=~"objstore.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus knows no objstore node.
          description: "No scrape job whose name starts with objstore has a target."
          runbook: docs/runbook.md#objstorenotargets
      - alert: ObjstoreNodeNotReady
        expr: objstore_ready == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A node is running but not ready.
          description: "{{ $labels.instance }} fails its readiness check."
          runbook: docs/runbook.md#objstorenodenotready
      - alert: ObjstoreHealthUnknown
        expr: objstore_health{state="unknown"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The health of the store is unknown.
          description: "{{ $labels.instance }} cannot make all checks of the health report."
          runbook: docs/runbook.md#objstorehealthunknown
      - alert: ObjstorePeerUnreachable
        expr: max by (namespace, job) (objstore_peers_disconnected) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Cluster nodes cannot reach each other.
          description: "A node of {{ $labels.job }} has no connection to {{ $value }} of its peers."
          runbook: docs/runbook.md#objstorepeerunreachable
      - alert: ObjstoreControlStoreUnreachable
        expr: objstore_control_store_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node cannot reach etcd.
          description: "{{ $labels.instance }} has no connection to the control store."
          runbook: docs/runbook.md#objstorecontrolstoreunreachable
      - alert: ObjstoreMixedVersions
        expr: count by (namespace, job) (count by (namespace, job, objstore) (objstore_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: An upgrade is unfinished.
          description: "The nodes of {{ $labels.job }} have run {{ $value }} versions for a day."
          runbook: docs/runbook.md#objstoremixedversions
      - alert: ObjstoreRestartRequired
        expr: objstore_restart_wanted == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node needs a restart after an upgrade.
          description: "{{ $labels.instance }} cannot replace a worker process that exited."
          runbook: docs/runbook.md#objstorerestartrequired
      - alert: ObjstoreWorkersDown
        expr: objstore_workers_down > 0 unless objstore_restart_wanted == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A worker process cannot start.
          description: "{{ $labels.instance }} serves with {{ $value }} processes fewer than it should."
          runbook: docs/runbook.md#objstoreworkersdown
      - alert: ObjstoreMasterKeysUnavailable
        expr: objstore_vault_up == 0 or objstore_master_keys_usable == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A node cannot use its master keys.
          description: "{{ $labels.instance }} rejects requests for objects that use SSE-S3 or SSE-KMS."
          runbook: docs/runbook.md#objstoremasterkeysunavailable
      - alert: ObjstoreClockUntrusted
        expr: abs(objstore_clock_offset_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The system clock of a node has jumped.
          description: "The clock of {{ $labels.instance }} differs from the trusted time by more than a minute."
          runbook: docs/runbook.md#objstoreclockuntrusted
      - alert: ObjstoreCertificateExpiring
        expr: (objstore_certificate_expires_seconds > 0) - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A TLS certificate expires within 14 days.
          description: "Renew the certificate of {{ $labels.instance }}."
          runbook: docs/runbook.md#objstorecertificateexpiring
      - alert: ObjstoreAuditLogFailing
        expr: |
          increase(objstore_audit_dropped_records_total[10m]) > 0
          or increase(objstore_audit_write_errors_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The audit log cannot be written.
          description: "{{ $labels.instance }} cannot write audit records, or has dropped some."
          runbook: docs/runbook.md#objstoreauditlogfailing

  - name: objstore-drives
    rules:
      - alert: ObjstoreDriveOffline
        expr: objstore_drive_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A drive is offline.
          description: "Drive {{ $labels.drive }} of {{ $labels.instance }} is out of service."
          runbook: docs/runbook.md#objstoredriveoffline
      - alert: ObjstoreDriveSlow
        expr: objstore_drive_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A drive is slow.
          description: "Drive {{ $labels.drive }} of {{ $labels.instance }}, or that node's network link, is much slower than the others."
          runbook: docs/runbook.md#objstoredriveslow
      - alert: ObjstoreDriveErrors
        expr: increase(objstore_drive_errors[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: A drive reports errors.
          description: "Drive {{ $labels.drive }} of {{ $labels.instance }} had I/O errors or damaged shards in the last hour."
          runbook: docs/runbook.md#objstoredriveerrors
      - alert: ObjstoreDriveFull
        expr: |
          (objstore_drive_free_bytes - objstore_drive_reserve_bytes) / (objstore_drive_size_bytes > 0) < 0.02
          or objstore_drive_free_inodes / (objstore_drive_inodes > 0) < 0.02
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A drive is full.
          description: "Drive {{ $labels.drive }} of {{ $labels.instance }} has less than 2% of its space or inodes available."
          runbook: docs/runbook.md#objstoredrivefull
      - alert: ObjstoreDriveFillingUp
        expr: |
          (objstore_drive_free_bytes - objstore_drive_reserve_bytes) / (objstore_drive_size_bytes > 0) < 0.1
          or (
            (objstore_drive_free_bytes - objstore_drive_reserve_bytes) / (objstore_drive_size_bytes > 0) < 0.4
            and predict_linear(objstore_drive_free_bytes[1d], 7 * 86400) < objstore_drive_reserve_bytes
          )
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A drive is running out of space.
          description: "Drive {{ $labels.drive }} of {{ $labels.instance }} has less than 10% available, or will be full within 7 days."
          runbook: docs/runbook.md#objstoredrivefillingup

  - name: objstore-durability
    rules:
      - alert: ObjstoreMetadataUnavailable
        expr: |
          max by (namespace, job) (objstore_metadata_partitions)
          - sum by (namespace, job) (objstore_metadata_partitions_writable) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Metadata partitions have no leader or no quorum.
          description: "{{ $value }} partitions of {{ $labels.job }} are not writable on any node that Prometheus reaches."
          runbook: docs/runbook.md#objstoremetadataunavailable
      - alert: ObjstoreMetadataDegraded
        expr: sum by (namespace, job) (objstore_metadata_replicas_offline + objstore_metadata_replicas_unreadable) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Metadata has reduced redundancy.
          description: "{{ $value }} metadata replicas of {{ $labels.job }} are offline or unreadable."
          runbook: docs/runbook.md#objstoremetadatadegraded
      - alert: ObjstoreMetadataCopyStuck
        expr: objstore_metadata_copies_stuck > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A metadata replica is not catching up.
          description: "{{ $value }} copies of metadata partitions from {{ $labels.instance }} repeat or make no progress."
          runbook: docs/runbook.md#objstoremetadatacopystuck
      - alert: ObjstoreDataWithoutRedundancy
        expr: sum by (namespace, job) (objstore_repair_queue_extents{redundancy="none"}) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: One more failure would lose data.
          description: "At least {{ $value }} extents of {{ $labels.job }} have no redundancy left."
          runbook: docs/runbook.md#objstoredatawithoutredundancy
      - alert: ObjstoreRepairBacklog
        expr: sum by (namespace, job) (objstore_repair_queue_extents) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: Repair is not finishing.
          description: "The repair queue of {{ $labels.job }} has not been empty for 6 hours."
          runbook: docs/runbook.md#objstorerepairbacklog
      - alert: ObjstoreDataUnrecoverable
        expr: max by (namespace, job) (objstore_scrub_unrecoverable_objects) > 0
        labels: {severity: critical}
        annotations:
          summary: Objects are damaged beyond repair.
          description: "The scrub cannot repair {{ $value }} objects of {{ $labels.job }}."
          runbook: docs/runbook.md#objstoredataunrecoverable
      - alert: ObjstoreScrubFoundDamage
        expr: max by (namespace, job) (objstore_scrub_found > (objstore_scrub_found offset 6h or 0 * objstore_scrub_found))
        labels: {severity: warning}
        annotations:
          summary: The scrub has found damaged data.
          description: "The scrub has found {{ $value }} damaged shards or catalog entries in {{ $labels.job }}."
          runbook: docs/runbook.md#objstorescrubfounddamage
      - alert: ObjstoreScrubOverdue
        expr: max by (namespace, job) (objstore_scrub_overdue) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The scrub is not completing.
          description: "{{ $labels.job }} has had no complete scrub for two intervals."
          runbook: docs/runbook.md#objstorescruboverdue
      - alert: ObjstoreBackupOverdue
        expr: max by (namespace, job) (objstore_backup_overdue) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A backup is overdue.
          description: "{{ $labels.job }} has had no complete backup within its backup interval."
          runbook: docs/runbook.md#objstorebackupoverdue
      - alert: ObjstoreJobFailing
        expr: increase(objstore_job_errors[15m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A background job keeps failing.
          description: "The job {{ $labels.name }} on {{ $labels.instance }} has been failing for 30 minutes."
          runbook: docs/runbook.md#objstorejobfailing
      - alert: ObjstoreLifecycleStalled
        expr: objstore_lifecycle_lag_seconds > 86400 or increase(objstore_lifecycle_postponed[90m]) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Lifecycle rules are not being carried out.
          description: "The job {{ $labels.name }} on {{ $labels.instance }} is a day behind, or keeps failing on some objects."
          runbook: docs/runbook.md#objstorelifecyclestalled
      - alert: ObjstoreChangesDelayed
        expr: objstore_change_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Notifications or bucket replication are behind.
          description: "Changes for {{ $labels.kind }} on {{ $labels.instance }} have waited for more than 15 minutes."
          runbook: docs/runbook.md#objstorechangesdelayed
      - alert: ObjstoreChangesLost
        expr: increase(objstore_change_lost[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Changes left the change log before they were delivered.
          description: "{{ $labels.instance }} dropped changes for {{ $labels.kind }} within the last hour."
          runbook: docs/runbook.md#objstorechangeslost

  - name: objstore-performance
    rules:
      - alert: ObjstoreCommitsSlow
        expr: histogram_quantile(0.99, sum by (namespace, job, instance, le) (rate(objstore_commit_seconds_bucket[5m]))) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Metadata commits are slow.
          description: "The 99th percentile of commit time on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: docs/runbook.md#objstorecommitsslow
      - alert: ObjstoreEventLoopLagging
        expr: histogram_quantile(0.9, sum by (namespace, job, instance, le) (rate(objstore_loop_lag_seconds_bucket[5m]))) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A node is short of CPU.
          description: "The 90th percentile of event loop lag on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: docs/runbook.md#objstoreeventlooplagging
