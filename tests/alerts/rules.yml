# Unit tests of cluster/alerts.yml, which scripts/check.d/alerts runs. Each step lists all alerts that fire.
rule_files: [../../cluster/alerts.yml]
evaluation_interval: 1m
tests:
  - name: A lost quorum, during which the members' states are unknown
    interval: 1m
    input_series:
      - series: faasm_consensus_has_session{job="a", instance="1"}
        values: 1x5 0x10
      - series: faasm_consensus_has_session{job="a", instance="2"}
        values: 0x16
      - series: faasm_consensus_member_up{job="a", instance="1", node="n2"}
        values: 1x5 0x10
    promql_expr_test:
      - eval_time: 5m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 15m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmNoQuorum", severity="critical", job="a"}'}

  - name: A node that is down, whatever it believes itself
    interval: 1m
    input_series:
      - series: faasm_consensus_has_session{job="a", instance="1"}
        values: 1x10
      - series: faasm_consensus_has_session{job="a", instance="2"}
        values: 0x10
      - series: faasm_consensus_member_up{job="a", instance="1", node="n2"}
        values: 0x10
      - series: faasm_consensus_member_up{job="a", instance="1", node="n1"}
        values: 1x10
      - series: faasm_consensus_member_up{job="a", instance="2", node="n2"}
        values: 1x10
    promql_expr_test:
      - eval_time: 2m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 5m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmNodeDown", severity="warning", job="a", node="n2"}'}

  - name: Failing scrapes of one node, then of all, but not of another service
    interval: 1m
    input_series:
      - series: faasm_consensus_has_session{job="a", instance="1"}
        values: 1x2 stale
      - series: up{job="a", instance="1"}
        values: 1x2 0x20
      - series: up{job="a", instance="2"}
        values: 1x10 0x12
      - series: up{job="other", instance="9"}
        values: 0x22
    promql_expr_test:
      - eval_time: 8m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmScrapeFailing", severity="warning", instance="1", job="a"}'}
      - eval_time: 20m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmScrapeFailing", severity="warning", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmScrapeFailing", severity="warning", instance="2", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmClusterUnreachable", severity="critical", job="a"}'}

  - name: One election is normal, but one a minute is not
    interval: 1m
    input_series:
      - series: faasm_consensus_term{job="a", instance="1"}
        values: 1x5 2x14 3+1x20
    promql_expr_test:
      - eval_time: 19m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 40m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmFrequentElections", severity="warning", job="a"}'}

  - name: A disk that fills up
    interval: 1m
    input_series:
      - series: faasm_disk_size_bytes{job="a", instance="1"}
        values: 100000000000x50
      - series: faasm_disk_free_bytes{job="a", instance="1"}
        values: 20000000000x15 10000000000x15 500000000x15
    promql_expr_test:
      - eval_time: 15m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 30m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmDiskLow", severity="warning", instance="1", job="a"}'}
      - eval_time: 40m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmDiskLow", severity="warning", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmDiskFull", severity="critical", instance="1", job="a"}'}

  - name: Data lacks replicas for longer than a restart
    interval: 1m
    input_series:
      - series: faasm_cluster_in_sync{job="a", instance="1"}
        values: 0x5 1x5 0x20
    promql_expr_test:
      - eval_time: 16m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 30m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmUnderReplicated", severity="warning", job="a"}'}

  - name: No node has a module
    interval: 1m
    input_series:
      - series: faasm_cluster_lost_items{job="a", instance="1", store="blobs"}
        values: 0x5 2x10
    promql_expr_test:
      - eval_time: 15m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmDataLost", severity="critical", job="a", store="blobs"}'}

  - name: A brief jump of a clock, and a node that stays near its limit on open files
    interval: 1m
    input_series:
      - series: faasm_clock_trusted{job="a", instance="1"}
        values: 1x5 0 1x20
      - series: faasm_open_files{job="a", instance="2"}
        values: 100x9 950x20
      - series: faasm_open_files_limit{job="a", instance="2"}
        values: 1024x30
    promql_expr_test:
      - eval_time: 10m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmClockWrong", severity="critical", instance="1", job="a"}'}
      - eval_time: 20m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmOpenFilesHigh", severity="warning", instance="2", job="a"}'}

  - name: A damaged disk
    interval: 1m
    input_series:
      - series: faasm_state_copies_failed{job="a", instance="1"}
        values: 0x5 2x10
      - series: faasm_state_damaged_items{job="a", instance="1"}
        values: 0x5 1x10
      - series: faasm_blob_corrupt_files_total{job="a", instance="1"}
        values: 0x5 1x10
    promql_expr_test:
      - eval_time: 5m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 10m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmDataDamaged", severity="critical", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmReplicaFailed", severity="critical", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmBlobCorrupt", severity="warning", instance="1", job="a"}'}

  - name: Replicas that stay incomplete, and a shard whose primary changes
    interval: 30s
    input_series:
      - series: faasm_state_unhealthy_replicas{job="a", instance="1", condition="suspect"}
        values: 0x9 3x20
      - series: faasm_state_unhealthy_replicas{job="a", instance="2", condition="lost"}
        values: 1x3 0x26
      - series: faasm_state_shards_without_complete_replica{job="a", instance="1"}
        values: 0x9 1x5 0x14
      - series: faasm_state_shards_without_complete_replica{job="a", instance="2"}
        values: 0x16 1x13
    promql_expr_test:
      - eval_time: 5m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 12m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmReplicaIncomplete", severity="warning", instance="1", job="a", condition="suspect"}'}
          - {value: 1, labels: '{alertname="FaasmShardUnavailable", severity="critical", job="a"}'}

  - name: A state that cannot be written
    interval: 1m
    input_series:
      - series: faasm_state_checkpoints_failing{job="a", instance="1"}
        values: 0x2 9x10
      - series: faasm_state_disk_out_of_inodes{job="a", instance="2"}
        values: 0x2 1x10
    promql_expr_test:
      - eval_time: 5m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 10m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmStateDiskUnwritable", severity="critical", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmStateDiskUnwritable", severity="critical", instance="2", job="a"}'}

  - name: Garbage collection that does not resume
    interval: 1m
    input_series:
      - series: faasm_gc_failing{job="a", instance="1"}
        values: 1x2 0x20
      - series: faasm_gc_failing{job="a", instance="2"}
        values: 1x22
    promql_expr_test:
      - eval_time: 10m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 20m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmGarbageCollectionFailing", severity="warning", instance="2", job="a"}'}

  - name: A backup counts for 26 hours, even if its node restarts
    interval: 5m
    input_series:
      - series: faasm_consensus_has_session{job="a", instance="1"}
        values: 1x360
      - series: faasm_backup_last_success_timestamp_seconds{job="a", instance="1"}
        values: 1x5 stale
    promql_expr_test:
      - eval_time: 25h
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 28h
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmBackupOverdue", severity="warning", job="a"}'}

  - name: A cluster that has never had a backup
    interval: 5m
    input_series:
      - series: faasm_consensus_has_session{job="a", instance="1"}
        values: 1x30
    promql_expr_test:
      - eval_time: 30m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 2h
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmBackupOverdue", severity="warning", job="a"}'}

  - name: A function fails if both the share and the number of failures are high
    interval: 1m
    input_series:
      - series: faasm_function_calls_total{job="a", instance="1", user="alice", function="bad", result="ok"}
        values: 0+10x30
      - series: faasm_function_calls_total{job="a", instance="1", user="alice", function="bad", result="error"}
        values: 0+5x30
      - series: faasm_function_calls_total{job="a", instance="1", user="alice", function="busy", result="ok"}
        values: 0+1000x30
      - series: faasm_function_calls_total{job="a", instance="1", user="alice", function="busy", result="nonzero"}
        values: 0+5x30
      - series: faasm_function_calls_total{job="a", instance="1", user="alice", function="rare", result="error"}
        values: 0x12 1x17
      - series: faasm_function_calls_total{job="a", instance="1", user="alice", function="aborted", result="cancelled"}
        values: 0+9x30
    promql_expr_test:
      - eval_time: 3m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 20m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmFunctionFailing", severity="warning", function="bad", job="a", user="alice"}'}

  - name: A failed schedule is reported across a change of leader, until it succeeds
    interval: 1m
    input_series:
      - series: faasm_schedule_last_run_failed{job="a", instance="1", user="alice", schedule="nightly"}
        values: 1x3 stale
      - series: faasm_schedule_last_run_failed{job="a", instance="2", user="alice", schedule="nightly"}
        values: _x4 1x5 0x5
    promql_expr_test:
      - eval_time: 6m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmScheduleFailing", severity="warning", job="a", schedule="nightly", user="alice"}'}
      - eval_time: 12m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []

  - name: A schedule whose due time does not advance
    interval: 1m
    input_series:
      - series: faasm_schedule_next_run_timestamp_seconds{job="a", instance="1", user="alice", schedule="stuck"}
        values: 60x20
      - series: faasm_schedule_next_run_timestamp_seconds{job="a", instance="1", user="alice", schedule="minutely"}
        values: 60+60x20
    promql_expr_test:
      - eval_time: 5m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 15m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmScheduleOverdue", severity="warning", job="a", schedule="stuck", user="alice"}'}

  - name: A burst of calls is normal, but a standing queue is not
    interval: 1m
    input_series:
      - series: faasm_scheduler_queued{job="a", instance="1"}
        values: 5000x5 0x5 200x20
    promql_expr_test:
      - eval_time: 16m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 30m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmCallsQueued", severity="warning", job="a"}'}

  - name: Actors that fail, or that stay behind their messages
    interval: 1m
    input_series:
      - series: faasm_actor_errors_total{job="a", instance="1"}
        values: 0x20 1x10
      - series: faasm_actor_queued_messages{job="a", instance="1"}
        values: 1024x5 0x5 1024x20
      - series: faasm_actor_dead_letters_total{job="a", instance="1"}
        values: 0x20 1x10
      - series: faasm_actor_lost_dead_letters_total{job="a", instance="1"}
        values: 0x20 1x10
    promql_expr_test:
      - eval_time: 16m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 30m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmActorErrors", severity="warning", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmActorDeadLetters", severity="warning", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmActorDeadLettersLost", severity="warning", instance="1", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmActorMessagesQueued", severity="warning", instance="1", job="a"}'}

  - name: Rejected tokens and lost audit events
    interval: 1m
    input_series:
      - series: faasm_auth_rejected_total{job="a", instance="1"}
        values: 0+1x10 20+10x10
      - series: faasm_audit_dropped_total{job="a", instance="1"}
        values: 0x10 4x10
    promql_expr_test:
      - eval_time: 10m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 15m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmTokensRejected", severity="warning", job="a"}'}
          - {value: 1, labels: '{alertname="FaasmAuditEventsLost", severity="warning", instance="1", job="a"}'}

  - name: Certificates
    interval: 1m
    input_series:
      - series: faasm_tls_certificate_expiry_timestamp_seconds{job="a", instance="1", listener="web"}
        values: 864000x20
      - series: faasm_tls_certificate_expiry_timestamp_seconds{job="a", instance="2", listener="web"}
        values: 5184000x20
      - series: faasm_tls_certificate_reload_failed{job="a", instance="1", listener="web"}
        values: 1x20
    promql_expr_test:
      - eval_time: 3m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 15m
        expr: sum without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="FaasmCertificateExpiring", severity="warning", instance="1", job="a", listener="web"}'}
          - {value: 1, labels: '{alertname="FaasmCertificateReloadFailed", severity="warning", instance="1", job="a", listener="web"}'}
