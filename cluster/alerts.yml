# Prometheus alert rules for faasm. docs/operations/runbooks.md has a section for each alert, which the
# annotation `runbook` names. Scrape each cluster as its own job, because the rules group by `job`.
groups:
  - name: faasm-cluster
    rules:
      - alert: FaasmNoQuorum
        expr: max by (job) (faasm_consensus_has_session) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} can reach a majority, so no call starts."
          runbook: docs/operations/runbooks.md#faasmnoquorum

      # Only nodes with a session know which members are up.
      - alert: FaasmNodeDown
        expr: >-
          max by (job, node) (
            faasm_consensus_member_up and on (job, instance) faasm_consensus_has_session == 1
          ) == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} is down or cut off."
          runbook: docs/operations/runbooks.md#faasmnodedown

      # The job's name is not known here, so a target counts if its job had faasm's metrics in the last day.
      - alert: FaasmScrapeFailing
        expr: up == 0 and on (job) last_over_time(faasm_consensus_has_session[1d])
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook: docs/operations/runbooks.md#faasmscrapefailing

      - alert: FaasmClusterUnreachable
        expr: max by (job) (up) == 0 and on (job) last_over_time(faasm_consensus_has_session[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any node of {{ $labels.job }}."
          runbook: docs/operations/runbooks.md#faasmclusterunreachable

      - alert: FaasmFrequentElections
        expr: max by (job) (delta(faasm_consensus_term[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} had more than five Raft elections in 15 minutes."
          runbook: docs/operations/runbooks.md#faasmfrequentelections

      # A brief jump also fires, and stays visible for ten minutes.
      - alert: FaasmClockWrong
        expr: min_over_time(faasm_clock_trusted[10m]) == 0
        labels: {severity: critical}
        annotations:
          summary: "The system clock of {{ $labels.instance }} has jumped or is far from the other nodes."
          runbook: docs/operations/runbooks.md#faasmclockwrong

      - alert: FaasmOpenFilesHigh
        expr: faasm_open_files / faasm_open_files_limit > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90% of its limit on open files."
          runbook: docs/operations/runbooks.md#faasmopenfileshigh

  - name: faasm-storage
    rules:
      - alert: FaasmDiskLow
        expr: faasm_disk_free_bytes / faasm_disk_size_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 15% of the disk of {{ $labels.instance }} is free."
          runbook: docs/operations/runbooks.md#faasmdisklow

      # Twice the default of blobs.reserve_bytes.
      - alert: FaasmDiskFull
        expr: faasm_disk_free_bytes < 1024 ^ 3
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Less than 1 GiB is free on {{ $labels.instance }}, which will soon reject writes."
          runbook: docs/operations/runbooks.md#faasmdiskfull

      - alert: FaasmUnderReplicated
        expr: max by (job) (faasm_cluster_in_sync) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Data of {{ $labels.job }} lacks replicas, so no node should be stopped."
          runbook: docs/operations/runbooks.md#faasmunderreplicated

      - alert: FaasmDataLost
        expr: max by (job, store) (faasm_cluster_lost_items) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} needs {{ $labels.store }} that no node has."
          runbook: docs/operations/runbooks.md#faasmdatalost

      - alert: FaasmDataDamaged
        expr: faasm_state_damaged_items > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Data on {{ $labels.instance }} is damaged, and could not be repaired."
          runbook: docs/operations/runbooks.md#faasmdatadamaged

      - alert: FaasmReplicaFailed
        expr: faasm_state_copies_failed > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Shard replicas on {{ $labels.instance }} have failed."
          runbook: docs/operations/runbooks.md#faasmreplicafailed

      - alert: FaasmReplicaIncomplete
        expr: faasm_state_unhealthy_replicas{condition=~"suspect|lost"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Shard replicas on {{ $labels.instance }} are {{ $labels.condition }}."
          runbook: docs/operations/runbooks.md#faasmreplicaincomplete

      # The primary of such a shard changes, so a single node's series can fall to 0.
      - alert: FaasmShardUnavailable
        expr: max by (job) (max_over_time(faasm_state_shards_without_complete_replica[1m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Shards of {{ $labels.job }} have no complete replica, and are not served."
          runbook: docs/operations/runbooks.md#faasmshardunavailable

      - alert: FaasmStateDiskUnwritable
        expr: faasm_state_checkpoints_failing > 0 or faasm_state_disk_out_of_inodes == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot create or write the files of its state."
          runbook: docs/operations/runbooks.md#faasmstatediskunwritable

      - alert: FaasmBlobCorrupt
        expr: increase(faasm_blob_corrupt_files_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found a corrupt blob on its disk."
          runbook: docs/operations/runbooks.md#faasmblobcorrupt

      - alert: FaasmGarbageCollectionFailing
        expr: faasm_gc_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot collect garbage."
          runbook: docs/operations/runbooks.md#faasmgarbagecollectionfailing

      # Only the node that served a backup reports it, and only until it restarts.
      - alert: FaasmBackupOverdue
        expr: >-
          max by (job) (faasm_consensus_has_session)
          unless time() - max by (job) (max_over_time(faasm_backup_last_success_timestamp_seconds[26h])) < 26 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had no complete backup for 26 hours."
          runbook: docs/operations/runbooks.md#faasmbackupoverdue

  - name: faasm-calls
    rules:
      - alert: FaasmFunctionFailing
        expr: >-
          sum by (job, user, function) (rate(faasm_function_calls_total{result=~"nonzero|error"}[10m]))
          / sum by (job, user, function) (rate(faasm_function_calls_total[10m])) > 0.1
          and sum by (job, user, function) (increase(faasm_function_calls_total{result=~"nonzero|error"}[10m])) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 10% of the calls of {{ $labels.user }}/{{ $labels.function }} fail."
          runbook: docs/operations/runbooks.md#faasmfunctionfailing

      - alert: FaasmScheduleFailing
        expr: max by (job, user, schedule) (faasm_schedule_last_run_failed) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last call of the schedule {{ $labels.user }}/{{ $labels.schedule }} failed."
          runbook: docs/operations/runbooks.md#faasmschedulefailing

      - alert: FaasmScheduleOverdue
        expr: time() - max by (job, user, schedule) (faasm_schedule_next_run_timestamp_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.user }}/{{ $labels.schedule }} did not fire when it was due."
          runbook: docs/operations/runbooks.md#faasmscheduleoverdue

      - alert: FaasmCallsQueued
        expr: sum by (job) (faasm_scheduler_queued) > 100
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More than 100 calls are waiting for capacity in {{ $labels.job }}."
          runbook: docs/operations/runbooks.md#faasmcallsqueued

      - alert: FaasmActorErrors
        expr: increase(faasm_actor_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Actors on {{ $labels.instance }} failed to store their state, or to handle alarms or one-way messages."
          runbook: docs/operations/runbooks.md#faasmactorerrors

      - alert: FaasmActorDeadLetters
        expr: increase(faasm_actor_dead_letters_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "One-way messages or alarms on {{ $labels.instance }} have failed for good; see faasm actors failed."
          runbook: docs/operations/runbooks.md#faasmactordeadletters

      - alert: FaasmActorDeadLettersLost
        expr: increase(faasm_actor_lost_dead_letters_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Actors on {{ $labels.instance }} have dropped dead letters, or were deleted with some."
          runbook: docs/operations/runbooks.md#faasmactordeadletterslost

      - alert: FaasmActorMessagesQueued
        expr: faasm_actor_queued_messages > 500
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More than 500 messages are waiting for the actors on {{ $labels.instance }}."
          runbook: docs/operations/runbooks.md#faasmactormessagesqueued

  - name: faasm-security
    rules:
      - alert: FaasmTokensRejected
        expr: sum by (job) (increase(faasm_auth_rejected_total[10m])) > 20
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} rejected more than 20 tokens in 10 minutes."
          runbook: docs/operations/runbooks.md#faasmtokensrejected

      - alert: FaasmAuditEventsLost
        expr: increase(faasm_audit_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} failed to record audit events."
          runbook: docs/operations/runbooks.md#faasmauditeventslost

      - alert: FaasmCertificateExpiring
        expr: faasm_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.listener }} certificate of {{ $labels.instance }} expires within 14 days."
          runbook: docs/operations/runbooks.md#faasmcertificateexpiring

      - alert: FaasmCertificateReloadFailed
        expr: faasm_tls_certificate_reload_failed == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its new {{ $labels.listener }} certificate."
          runbook: docs/operations/runbooks.md#faasmcertificatereloadfailed
