# Alert rules for Argosy. They expect a scrape job named `argosy`.
#
# Labels other than `instance` must be the same for all nodes of a cluster; use one, such as `cluster`, to tell several
# clusters apart. See docs/operations/monitoring.md. Test changes with: promtool test rules alerts.test.yml
groups:
  - name: argosy-cluster
    rules:
      - alert: ArgosyNodeDown
        expr: up{job="argosy"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#argosynodedown

      - alert: ArgosyAllNodesDown
        expr: max without (instance) (up{job="argosy"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any node.
          runbook: docs/operations/runbooks.md#argosyallnodesdown

      - alert: ArgosyNoQuorum
        expr: max without (instance) (argosy_raft_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node has a leader, so the configuration cannot be changed.
          runbook: docs/operations/runbooks.md#argosynoquorum

      - alert: ArgosyNodeIsolated
        expr: argosy_raft_has_leader == 0 and ignoring (instance) max without (instance) (argosy_raft_has_leader) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is cut off from the leader."
          runbook: docs/operations/runbooks.md#argosynodeisolated

      # While a node is down, ArgosyNodeDown says so once instead.
      - alert: ArgosyPeerUnreachable
        expr: argosy_peer_reachable == 0 unless ignoring (instance, peer) up{job="argosy"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}."
          runbook: docs/operations/runbooks.md#argosypeerunreachable

      # A single node has no tolerance by design.
      - alert: ArgosyNoFailureTolerance
        expr: |
          max without (instance) (argosy_raft_failure_tolerance) == 0
          and max without (instance) (argosy_raft_voters) > 1
          and max without (instance) (argosy_raft_has_leader) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The loss of one more voter would cost the quorum.
          runbook: docs/operations/runbooks.md#argosynofailuretolerance

      - alert: ArgosyFrequentElections
        expr: max without (instance) (changes(argosy_raft_term[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster held more than 5 elections in 15 minutes.
          runbook: docs/operations/runbooks.md#argosyfrequentelections

      - alert: ArgosyStateDiverged
        expr: argosy_state_diverged == 1 or argosy_state_without_majority == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The state of {{ $labels.instance }} differs from that of other nodes.
          runbook: docs/operations/runbooks.md#argosystatediverged

  - name: argosy-node
    rules:
      - alert: ArgosyNodeNotReady
        expr: argosy_ready == 0 unless argosy_node_drained == 1 unless argosy_node_vote_only == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready for clients."
          runbook: docs/operations/runbooks.md#argosynodenotready

      - alert: ArgosyNoNodeReady
        expr: max without (instance) (argosy_ready) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node is ready for clients.
          runbook: docs/operations/runbooks.md#argosynonodeready

      # Silence this for the standby of an active-passive pair.
      - alert: ArgosyNodeDrainedForLong
        expr: argosy_node_drained == 1
        for: 4h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has been drained for 4 hours."
          runbook: docs/operations/runbooks.md#argosynodedrainedforlong

      - alert: ArgosyConfigurationNotEnforced
        expr: argosy_enforcement_failures > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot enforce part of the configuration."
          runbook: docs/operations/runbooks.md#argosyconfigurationnotenforced

      - alert: ArgosyWorkerFailing
        expr: argosy_worker_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Worker {{ $labels.worker }} is failing on {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#argosyworkerfailing

      - alert: ArgosyDataDirectoryLowOnSpace
        expr: argosy_data_dir_low_space == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The data directory of {{ $labels.instance }} is nearly full.
          runbook: docs/operations/runbooks.md#argosydatadirectorylowonspace

      - alert: ArgosyJournalFailing
        expr: >-
          increase(argosy_journal_failures_total[10m]) > 0
          or increase(argosy_journal_dropped_events_total[10m]) > 0
          or argosy_journal_writable == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails to write its event journal."
          runbook: docs/operations/runbooks.md#argosyjournalfailing

      - alert: ArgosyClockSkew
        expr: abs(argosy_clock_offset_seconds) > 1.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} differs from those of the other nodes.
          runbook: docs/operations/runbooks.md#argosyclockskew

      - alert: ArgosySessionLimit
        expr: increase(argosy_sessions_refused_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses logins to {{ $labels.service }}, which has reached its session limit."
          runbook: docs/operations/runbooks.md#argosysessionlimit

      # Open files may take 75% of the limit.
      - alert: ArgosyFileDescriptorsLow
        expr: process_open_fds{job="argosy"} / process_max_fds > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 70% of its file descriptors."
          runbook: docs/operations/runbooks.md#argosyfiledescriptorslow

  - name: argosy-storage
    rules:
      - alert: ArgosyStorageFailed
        expr: argosy_storage_probe_failed{cause!="full", storage!="/other"} == 1 unless ignoring (cause) argosy_storage_partner == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Storage {{ $labels.storage }} is {{ $labels.cause }} on {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#argosystoragefailed

      - alert: ArgosyPartnerUnavailable
        expr: max without (instance) (argosy_storage_probe_failed and ignoring (cause) argosy_storage_partner == 1) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Remote storage {{ $labels.storage }} is {{ $labels.cause }}.
          runbook: docs/operations/runbooks.md#argosypartnerunavailable

      - alert: ArgosyStorageFull
        expr: max without (instance, cause) (argosy_storage_probe_failed{cause="full", storage!="/other"} unless ignoring (cause) argosy_storage_partner == 1) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Storage {{ $labels.storage }} has no space for uploads.
          runbook: docs/operations/runbooks.md#argosystoragefull

      - alert: ArgosyStorageUnhealthy
        expr: >-
          argosy_storage_unhealthy{storage!="/other"} == 1 unless ignoring (cause) argosy_storage_probe_failed == 1
          unless ignoring (storage, cause) argosy_storage_probe_failed{storage="/other"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Storage {{ $labels.storage }} passes its probe on {{ $labels.instance }}, but has failed in use.
          runbook: docs/operations/runbooks.md#argosystorageunhealthy

      - alert: ArgosyStorageErrors
        expr: |
          sum without (operation, outcome, cause, protocol, service) (rate(argosy_operations_total{cause="storage-error"}[5m]))
          / sum without (operation, outcome, cause, protocol, service) (rate(argosy_operations_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than 5% of the file operations on {{ $labels.instance }} fail with storage errors.
          runbook: docs/operations/runbooks.md#argosystorageerrors

  - name: argosy-maintenance
    rules:
      # A label such as `certificate`, `host_key` or `authority` names the object.
      - alert: ArgosyCertificateExpiring
        expr: min without (instance) (argosy_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A certificate expires within 14 days.
          runbook: docs/operations/runbooks.md#argosycertificateexpiring

      - alert: ArgosyCertificateAboutToExpire
        expr: min without (instance) (argosy_certificate_expiry_timestamp_seconds) - time() < 2 * 86400
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: A certificate expires within 2 days, or has expired.
          runbook: docs/operations/runbooks.md#argosycertificateabouttoexpire

      - alert: ArgosyRevocationListOutdated
        expr: min without (instance) (argosy_crl_next_update_timestamp_seconds) < time()
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A revocation list of authority {{ $labels.authority }} is out of date.
          runbook: docs/operations/runbooks.md#argosyrevocationlistoutdated

      - alert: ArgosyFilesMissing
        expr: min without (instance) (argosy_storages_missing_files) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The cluster was restored, but the files of a storage were not.
          runbook: docs/operations/runbooks.md#argosyfilesmissing

      - alert: ArgosyFileBackupOverdue
        expr: |
          min without (instance) (argosy_file_backup_age_seconds)
          > 2 * max without (instance) (argosy_file_backup_interval_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The files of storage {{ $labels.storage }} have missed two backups.
          runbook: docs/operations/runbooks.md#argosyfilebackupoverdue

      - alert: ArgosyBackupOverdue
        expr: |
          min without (instance) (argosy_backup_age_seconds)
          > 2 * max without (instance) (argosy_backup_interval_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Backup schedule {{ $labels.schedule }} has missed two backups.
          runbook: docs/operations/runbooks.md#argosybackupoverdue

      - alert: ArgosyStorageKeyWithoutBackup
        expr: min without (instance) (argosy_storage_keys_without_backup) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: No backup contains the key of an encrypted storage.
          runbook: docs/operations/runbooks.md#argosystoragekeywithoutbackup

      - alert: ArgosyGatewayDown
        expr: max without (instance) (argosy_gateway_connected) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node is connected to gateway {{ $labels.gateway }}.
          runbook: docs/operations/runbooks.md#argosygatewaydown

      - alert: ArgosyGatewayDegraded
        expr: >-
          min without (instance) (argosy_gateway_connected) < max without (instance) (argosy_gateway_connected)
          or max without (instance) (argosy_gateway_failed_ports) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node is not connected to gateway {{ $labels.gateway }}, or the gateway cannot open a port.
          runbook: docs/operations/runbooks.md#argosygatewaydegraded

      - alert: ArgosyIdentityProviderDown
        expr: argosy_identity_provider_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Identity provider {{ $labels.provider }} is unavailable on {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#argosyidentityproviderdown

      - alert: ArgosyScannerFailing
        expr: argosy_scanner_failing == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Scanner {{ $labels.scanner }} is failing on {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#argosyscannerfailing

      - alert: ArgosyHandlerFailing
        expr: argosy_handler_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Event handler {{ $labels.handler }} is failing on {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#argosyhandlerfailing

      - alert: ArgosyHandlerLagging
        expr: argosy_handler_lag_seconds > 900 unless argosy_handler_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Event handler {{ $labels.handler }} is more than 15 minutes behind on {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#argosyhandlerlagging

      - alert: ArgosyHandlerDeadLetters
        expr: max without (instance) (argosy_handler_dead_letters) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Event handler {{ $labels.handler }} has dead letters.
          runbook: docs/operations/runbooks.md#argosyhandlerdeadletters

      - alert: ArgosyHandlerEventsExpired
        expr: increase(argosy_handler_expired_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: Events expired before event handler {{ $labels.handler }} delivered them.
          runbook: docs/operations/runbooks.md#argosyhandlereventsexpired

      # Argosy has already waited for a sender or a retry. `argosy_partner_alerts` has the same by partner.
      - alert: ArgosyFilesNeedAttention
        expr: max without (instance, state) (argosy_alerts{state="open"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Files do not move, with the cause {{ $labels.cause }}.
          runbook: docs/operations/runbooks.md#argosyfilesneedattention

      - alert: ArgosyJobFailing
        expr: max without (instance) (argosy_job_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.name }} is failing.
          runbook: docs/operations/runbooks.md#argosyjobfailing

      - alert: ArgosyJobsPaused
        expr: max without (instance) (argosy_jobs_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Jobs are paused, so no backups are made, no certificates are renewed and no events are delivered.
          runbook: docs/operations/runbooks.md#argosyjobspaused

      - alert: ArgosyAuditReplicationLagging
        expr: argosy_audit_replication_lag_seconds > 60 and argosy_peer_reachable == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks recent events of {{ $labels.peer }}."
          runbook: docs/operations/runbooks.md#argosyauditreplicationlagging

      - alert: ArgosyAuditIndexBehind
        # A busy node always has a few events that are not indexed yet.
        expr: argosy_audit_index_lag_events > 10000 or increase(argosy_audit_index_failures_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The search index of {{ $labels.instance }} stays behind or keeps failing."
          runbook: docs/operations/runbooks.md#argosyauditindexbehind

      - alert: ArgosyAuditExpiringEarly
        expr: increase(argosy_audit_early_expiries_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is deleting audit events for lack of space."
          runbook: docs/operations/runbooks.md#argosyauditexpiringearly

      - alert: ArgosyAccountThrottled
        expr: increase(argosy_audit_throttled_operations_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slowing down an account that has used up its audit budget."
          runbook: docs/operations/runbooks.md#argosyaccountthrottled

      - alert: ArgosyApprovalOverridden
        expr: increase(argosy_approval_overrides_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: A change was made on {{ $labels.instance }} with an emergency override.
          runbook: docs/operations/runbooks.md#argosyapprovaloverridden

      - alert: ArgosyAuditConflict
        expr: argosy_audit_conflicts > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found copies of the audit log that contradict each other."
          runbook: docs/operations/runbooks.md#argosyauditconflict

  # These expect a scrape job named `garage`, and do nothing without it.
  - name: garage
    rules:
      - alert: GarageNodeDown
        expr: up{job="garage"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape Garage on {{ $labels.instance }}.
          runbook: docs/operations/runbooks.md#garagenodedown

      - alert: GarageDegraded
        expr: min without (instance) (cluster_healthy{job="garage"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A Garage node is disconnected, so new files have only two copies.
          runbook: docs/operations/runbooks.md#garagedegraded

      - alert: GarageUnavailable
        expr: cluster_available{job="garage"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Garage on {{ $labels.instance }} has no quorum, so it cannot read or write files.
          runbook: docs/operations/runbooks.md#garageunavailable

      # 4 GiB is four times the default reserve. Uploads are refused when two sites have reached that.
      - alert: GarageLowSpace
        expr: |
          min without (volume) (
            garage_local_disk_avail{job="garage"} < clamp_min(0.15 * garage_local_disk_total{job="garage"}, 4 * 1024^3)
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Garage on {{ $labels.instance }} has less than 15% or 4 GiB of free space.
          runbook: docs/operations/runbooks.md#garagelowspace

      - alert: GarageDiskFull
        expr: min without (volume) (garage_local_disk_avail{job="garage"}) < 64 * 1024^2
        labels: {severity: critical}
        annotations:
          summary: The disk of Garage on {{ $labels.instance }} is full, so it gets no copies of new files.
          runbook: docs/operations/runbooks.md#garagediskfull

      # The counter does not exist until the first damaged block is found.
      - alert: GarageBlocksDamaged
        expr: |
          increase(block_corruption_counter{job="garage"}[1h]) > 0
          or (block_corruption_counter{job="garage"} unless last_over_time(block_corruption_counter{job="garage"}[1h] offset 1h))
        labels: {severity: critical}
        annotations:
          summary: Garage on {{ $labels.instance }} has found damaged blocks on its disk.
          runbook: docs/operations/runbooks.md#garageblocksdamaged

      - alert: GarageBlocksMissing
        expr: block_resync_errored_blocks{job="garage"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Garage on {{ $labels.instance }} cannot restore its copy of some blocks.
          runbook: docs/operations/runbooks.md#garageblocksmissing
