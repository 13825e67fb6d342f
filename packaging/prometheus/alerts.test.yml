# Tests for alerts.yml. Each case has series that raise the alert and similar ones that must not.
rule_files: [alerts.yml]
tests:
  - name: ArgosyNodeDown
    interval: 1m
    input_series:
      - {series: 'up{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'up{job="argosy", instance="n2"}', values: 1x58 0 0 1x30}
    alert_rule_test:
      - alertname: ArgosyNodeDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: Prometheus cannot scrape n1.
              runbook: docs/operations/runbooks.md#argosynodedown

  - name: ArgosyAllNodesDown
    interval: 1m
    input_series:
      - {series: 'up{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'up{job="argosy", instance="n2"}', values: 0x90}
      - {series: 'up{job="argosy", instance="n3", cluster="other"}', values: 0x90}
      - {series: 'up{job="argosy", instance="n4", cluster="other"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyAllNodesDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, severity: critical}
            exp_annotations:
              summary: Prometheus cannot scrape any node.
              runbook: docs/operations/runbooks.md#argosyallnodesdown

  - name: ArgosyNoQuorum
    interval: 1m
    input_series:
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n3", cluster="other"}', values: 0x90}
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n4", cluster="other"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyNoQuorum
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, severity: critical}
            exp_annotations:
              summary: No node has a leader, so the configuration cannot be changed.
              runbook: docs/operations/runbooks.md#argosynoquorum

  - name: ArgosyNodeIsolated
    interval: 1m
    input_series:
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n2"}', values: 1x90}
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n3", cluster="other"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyNodeIsolated
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 is cut off from the leader.
              runbook: docs/operations/runbooks.md#argosynodeisolated

  - name: ArgosyPeerUnreachable
    interval: 1m
    input_series:
      - {series: 'argosy_peer_reachable{job="argosy", instance="n1", peer="n2"}', values: 0x90}
      - {series: 'argosy_peer_reachable{job="argosy", instance="n1", peer="n3"}', values: 1x90}
      - {series: 'up{job="argosy", instance="n1"}', values: 1x90}
      - {series: 'argosy_peer_reachable{job="argosy", instance="n4", peer="n5", cluster="other"}', values: 0x90}
      - {series: 'up{job="argosy", instance="n5", cluster="other"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyPeerUnreachable
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, peer: n2, severity: warning}
            exp_annotations:
              summary: n1 cannot reach n2.
              runbook: docs/operations/runbooks.md#argosypeerunreachable

  - name: ArgosyNoFailureTolerance
    interval: 1m
    input_series:
      - {series: 'argosy_raft_failure_tolerance{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'argosy_raft_voters{job="argosy", instance="n1"}', values: 3x90}
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n1"}', values: 1x90}
      - {series: 'argosy_raft_failure_tolerance{job="argosy", instance="n4", cluster="single"}', values: 0x90}
      - {series: 'argosy_raft_voters{job="argosy", instance="n4", cluster="single"}', values: 1x90}
      - {series: 'argosy_raft_has_leader{job="argosy", instance="n4", cluster="single"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyNoFailureTolerance
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, severity: warning}
            exp_annotations:
              summary: The loss of one more voter would cost the quorum.
              runbook: docs/operations/runbooks.md#argosynofailuretolerance

  - name: ArgosyFrequentElections
    interval: 1m
    input_series:
      - {series: 'argosy_raft_term{job="argosy", instance="n1"}', values: 1+1x90}
      - {series: 'argosy_raft_term{job="argosy", instance="n4", cluster="other"}', values: 1x50 2 3 4x40}
    alert_rule_test:
      - alertname: ArgosyFrequentElections
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, severity: warning}
            exp_annotations:
              summary: The cluster held more than 5 elections in 15 minutes.
              runbook: docs/operations/runbooks.md#argosyfrequentelections

  - name: ArgosyStateDiverged
    interval: 1m
    input_series:
      - {series: 'argosy_state_diverged{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'argosy_state_without_majority{job="argosy", instance="n1"}', values: 1x90}
      - {series: 'argosy_state_diverged{job="argosy", instance="n2"}', values: 0x55 1 1 1 1 1 0x30}
    alert_rule_test:
      - alertname: ArgosyStateDiverged
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: critical}
            exp_annotations:
              summary: The state of n1 differs from that of other nodes.
              runbook: docs/operations/runbooks.md#argosystatediverged

  - name: ArgosyNodeNotReady
    interval: 1m
    input_series:
      - {series: 'argosy_ready{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'argosy_node_drained{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'argosy_ready{job="argosy", instance="n2"}', values: 0x90}
      - {series: 'argosy_node_drained{job="argosy", instance="n2"}', values: 1x90}
      - {series: 'argosy_ready{job="argosy", instance="n3"}', values: 0x90}
      - {series: 'argosy_node_vote_only{job="argosy", instance="n3"}', values: 1x90}
      - {series: 'argosy_node_vote_only{job="argosy", instance="n1"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyNodeNotReady
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 is not ready for clients.
              runbook: docs/operations/runbooks.md#argosynodenotready

  - name: ArgosyNoNodeReady
    interval: 1m
    input_series:
      - {series: 'argosy_ready{job="argosy", instance="n1"}', values: 0x90}
      - {series: 'argosy_ready{job="argosy", instance="n3", cluster="other"}', values: 0x90}
      - {series: 'argosy_ready{job="argosy", instance="n4", cluster="other"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyNoNodeReady
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, severity: critical}
            exp_annotations:
              summary: No node is ready for clients.
              runbook: docs/operations/runbooks.md#argosynonodeready

  - name: ArgosyNodeDrainedForLong
    interval: 1m
    input_series:
      - {series: 'argosy_node_drained{job="argosy", instance="n1"}', values: 1x300}
      - {series: 'argosy_node_drained{job="argosy", instance="n2"}', values: 0x200 1x100}
    alert_rule_test:
      - alertname: ArgosyNodeDrainedForLong
        eval_time: 250m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: info}
            exp_annotations:
              summary: n1 has been drained for 4 hours.
              runbook: docs/operations/runbooks.md#argosynodedrainedforlong

  - name: ArgosyConfigurationNotEnforced
    interval: 1m
    input_series:
      - {series: 'argosy_enforcement_failures{job="argosy", instance="n1"}', values: 2x90}
      - {series: 'argosy_enforcement_failures{job="argosy", instance="n2"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyConfigurationNotEnforced
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 cannot enforce part of the configuration.
              runbook: docs/operations/runbooks.md#argosyconfigurationnotenforced

  - name: ArgosyWorkerFailing
    interval: 1m
    input_series:
      - {series: 'argosy_worker_up{job="argosy", instance="n1", worker="reseal"}', values: 0x90}
      - {series: 'argosy_worker_up{job="argosy", instance="n1", worker="last-used"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyWorkerFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, worker: reseal, severity: warning}
            exp_annotations:
              summary: Worker reseal is failing on n1.
              runbook: docs/operations/runbooks.md#argosyworkerfailing

  - name: ArgosyDataDirectoryLowOnSpace
    interval: 1m
    input_series:
      - {series: 'argosy_data_dir_low_space{job="argosy", instance="n1"}', values: 1x90}
      - {series: 'argosy_data_dir_low_space{job="argosy", instance="n2"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyDataDirectoryLowOnSpace
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: critical}
            exp_annotations:
              summary: The data directory of n1 is nearly full.
              runbook: docs/operations/runbooks.md#argosydatadirectorylowonspace

  - name: ArgosyJournalFailing
    interval: 1m
    input_series:
      - {series: 'argosy_journal_failures_total{job="argosy", instance="n1"}', values: 0x55 1x35}
      - {series: 'argosy_journal_failures_total{job="argosy", instance="n2"}', values: 0 3x90}
      - {series: 'argosy_journal_dropped_events_total{job="argosy", instance="n3"}', values: 0x55 9x35}
      - {series: 'argosy_journal_writable{job="argosy", instance="n2"}', values: 1x90}
      - {series: 'argosy_journal_writable{job="argosy", instance="n4"}', values: 1x5 0x85}
    alert_rule_test:
      - alertname: ArgosyJournalFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n3, severity: critical}
            exp_annotations:
              summary: n3 fails to write its event journal.
              runbook: docs/operations/runbooks.md#argosyjournalfailing
          - exp_labels: {job: argosy, instance: n4, severity: critical}
            exp_annotations:
              summary: n4 fails to write its event journal.
              runbook: docs/operations/runbooks.md#argosyjournalfailing
          - exp_labels: {job: argosy, instance: n1, severity: critical}
            exp_annotations:
              summary: n1 fails to write its event journal.
              runbook: docs/operations/runbooks.md#argosyjournalfailing

  - name: ArgosyClockSkew
    interval: 1m
    input_series:
      - {series: 'argosy_clock_offset_seconds{job="argosy", instance="n1"}', values: -90x90}
      - {series: 'argosy_clock_offset_seconds{job="argosy", instance="n2"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyClockSkew
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: The clock of n1 differs from those of the other nodes.
              runbook: docs/operations/runbooks.md#argosyclockskew

  - name: ArgosySessionLimit
    interval: 1m
    input_series:
      - {series: 'argosy_sessions_refused_total{job="argosy", instance="n1", service="sftp"}', values: 0+1x90}
      - {series: 'argosy_sessions_refused_total{job="argosy", instance="n2", service="sftp"}', values: 7x90}
    alert_rule_test:
      - alertname: ArgosySessionLimit
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, service: sftp, severity: warning}
            exp_annotations:
              summary: n1 refuses logins to sftp, which has reached its session limit.
              runbook: docs/operations/runbooks.md#argosysessionlimit

  - name: ArgosyFileDescriptorsLow
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="argosy", instance="n1"}', values: 800x90}
      - {series: 'process_max_fds{job="argosy", instance="n1"}', values: 1024x90}
      - {series: 'process_open_fds{job="argosy", instance="n2"}', values: 100x90}
      - {series: 'process_max_fds{job="argosy", instance="n2"}', values: 1024x90}
    alert_rule_test:
      - alertname: ArgosyFileDescriptorsLow
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 uses more than 70% of its file descriptors.
              runbook: docs/operations/runbooks.md#argosyfiledescriptorslow

  - name: ArgosyStorageFailed
    interval: 1m
    input_series:
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="files", cause="not-shared"}', values: 1x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="files", cause="unreachable"}', values: 0x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="other", cause="full"}', values: 1x90}
      - {series: 'argosy_storage_partner{job="argosy", instance="n1", storage="files"}', values: 0x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="acme", cause="unreachable"}', values: 1x90}
      - {series: 'argosy_storage_partner{job="argosy", instance="n1", storage="acme"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyStorageFailed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, storage: files, cause: not-shared, severity: critical}
            exp_annotations:
              summary: Storage files is not-shared on n1.
              runbook: docs/operations/runbooks.md#argosystoragefailed

  - name: ArgosyPartnerUnavailable
    interval: 1m
    input_series:
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="acme", cause="unreachable"}', values: 1x90}
      - {series: 'argosy_storage_partner{job="argosy", instance="n1", storage="acme"}', values: 1x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="files", cause="unreachable"}', values: 1x90}
      - {series: 'argosy_storage_partner{job="argosy", instance="n1", storage="files"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyPartnerUnavailable
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, storage: acme, cause: unreachable, severity: warning}
            exp_annotations:
              summary: Remote storage acme is unreachable.
              runbook: docs/operations/runbooks.md#argosypartnerunavailable

  - name: ArgosyStorageFull
    interval: 1m
    input_series:
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="files", cause="full"}', values: 1x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n2", storage="files", cause="full"}', values: 1x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="other", cause="unreachable"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyStorageFull
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, storage: files, severity: critical}
            exp_annotations:
              summary: Storage files has no space for uploads.
              runbook: docs/operations/runbooks.md#argosystoragefull

  - name: ArgosyStorageUnhealthy
    interval: 1m
    input_series:
      - {series: 'argosy_storage_unhealthy{job="argosy", instance="n1", storage="files"}', values: 1x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="files", cause="full"}', values: 0x90}
      - {series: 'argosy_storage_unhealthy{job="argosy", instance="n1", storage="other"}', values: 1x90}
      - {series: 'argosy_storage_probe_failed{job="argosy", instance="n1", storage="other", cause="full"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyStorageUnhealthy
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, storage: files, severity: warning}
            exp_annotations:
              summary: Storage files passes its probe on n1, but has failed in use.
              runbook: docs/operations/runbooks.md#argosystorageunhealthy

  - name: ArgosyStorageErrors
    interval: 1m
    input_series:
      - {series: 'argosy_operations_total{job="argosy", instance="n1", cause="storage-error"}', values: 0+10x90}
      - {series: 'argosy_operations_total{job="argosy", instance="n1", cause="none"}', values: 0+100x90}
      - {series: 'argosy_operations_total{job="argosy", instance="n2", cause="not-found"}', values: 0+100x90}
      - {series: 'argosy_operations_total{job="argosy", instance="n2", cause="storage-error"}', values: 0+1x90}
    alert_rule_test:
      - alertname: ArgosyStorageErrors
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: More than 5% of the file operations on n1 fail with storage errors.
              runbook: docs/operations/runbooks.md#argosystorageerrors

  - name: ArgosyCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'argosy_certificate_expiry_timestamp_seconds{job="argosy", instance="n1", certificate="web"}', values: 864000x90}
      - {series: 'argosy_certificate_expiry_timestamp_seconds{job="argosy", instance="n2", certificate="web"}', values: 864000x90}
      - {series: 'argosy_certificate_expiry_timestamp_seconds{job="argosy", instance="n1", certificate="new"}', values: 2592000x90}
    alert_rule_test:
      - alertname: ArgosyCertificateExpiring
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, certificate: web, severity: warning}
            exp_annotations:
              summary: A certificate expires within 14 days.
              runbook: docs/operations/runbooks.md#argosycertificateexpiring

  - name: ArgosyCertificateAboutToExpire
    interval: 1m
    input_series:
      - {series: 'argosy_certificate_expiry_timestamp_seconds{job="argosy", instance="n1", host_key="main"}', values: 86400x90}
      - {series: 'argosy_certificate_expiry_timestamp_seconds{job="argosy", instance="n1", certificate="web"}', values: 864000x90}
    alert_rule_test:
      - alertname: ArgosyCertificateAboutToExpire
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, host_key: main, severity: critical}
            exp_annotations:
              summary: A certificate expires within 2 days, or has expired.
              runbook: docs/operations/runbooks.md#argosycertificateabouttoexpire

  - name: ArgosyRevocationListOutdated
    interval: 1m
    input_series:
      - {series: 'argosy_crl_next_update_timestamp_seconds{job="argosy", instance="n1", authority="partners"}', values: 60x90}
      - {series: 'argosy_crl_next_update_timestamp_seconds{job="argosy", instance="n1", authority="staff"}', values: 86400x90}
    alert_rule_test:
      - alertname: ArgosyRevocationListOutdated
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, authority: partners, severity: warning}
            exp_annotations:
              summary: A revocation list of authority partners is out of date.
              runbook: docs/operations/runbooks.md#argosyrevocationlistoutdated

  - name: ArgosyFilesMissing
    interval: 1m
    input_series:
      - {series: 'argosy_storages_missing_files{job="argosy", instance="n1"}', values: 1x20 0x20}
    alert_rule_test:
      - alertname: ArgosyFilesMissing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: argosy, severity: critical}
            exp_annotations:
              summary: The cluster was restored, but the files of a storage were not.
              runbook: docs/operations/runbooks.md#argosyfilesmissing
      - alertname: ArgosyFilesMissing
        eval_time: 25m

  - name: ArgosyFileBackupOverdue
    interval: 1m
    input_series:
      - {series: 'argosy_file_backup_age_seconds{job="argosy", instance="n1", storage="late"}', values: 7000+60x90}
      - {series: 'argosy_file_backup_interval_seconds{job="argosy", instance="n1", storage="late"}', values: 3600x90}
      - {series: 'argosy_file_backup_age_seconds{job="argosy", instance="n1", storage="current"}', values: 3000+60x90}
      - {series: 'argosy_file_backup_interval_seconds{job="argosy", instance="n1", storage="current"}', values: 3600x90}
    alert_rule_test:
      - alertname: ArgosyFileBackupOverdue
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, storage: late, severity: warning}
            exp_annotations:
              summary: The files of storage late have missed two backups.
              runbook: docs/operations/runbooks.md#argosyfilebackupoverdue

  - name: ArgosyBackupOverdue
    interval: 1m
    input_series:
      - {series: 'argosy_backup_age_seconds{job="argosy", instance="n1", schedule="hourly"}', values: 7000+60x90}
      - {series: 'argosy_backup_interval_seconds{job="argosy", instance="n1", schedule="hourly"}', values: 3600x90}
      - {series: 'argosy_backup_age_seconds{job="argosy", instance="n1", schedule="daily"}', values: 86000+60x90}
      - {series: 'argosy_backup_interval_seconds{job="argosy", instance="n1", schedule="daily"}', values: 86400x90}
    alert_rule_test:
      - alertname: ArgosyBackupOverdue
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, schedule: hourly, severity: warning}
            exp_annotations:
              summary: Backup schedule hourly has missed two backups.
              runbook: docs/operations/runbooks.md#argosybackupoverdue

  - name: ArgosyStorageKeyWithoutBackup
    interval: 1m
    input_series:
      - {series: 'argosy_storage_keys_without_backup{job="argosy", instance="n1"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyStorageKeyWithoutBackup
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, severity: warning}
            exp_annotations:
              summary: No backup contains the key of an encrypted storage.
              runbook: docs/operations/runbooks.md#argosystoragekeywithoutbackup

  - name: ArgosyApprovalOverridden
    interval: 1m
    input_series:
      - {series: 'argosy_approval_overrides_total{job="argosy", instance="n1"}', values: 0x5 1x5}
      - {series: 'argosy_approval_overrides_total{job="argosy", instance="n2"}', values: 1x11}
    alert_rule_test:
      - alertname: ArgosyApprovalOverridden
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: critical}
            exp_annotations:
              summary: A change was made on n1 with an emergency override.
              runbook: docs/operations/runbooks.md#argosyapprovaloverridden

  - name: ArgosyGatewayDown and ArgosyGatewayDegraded
    interval: 1m
    input_series:
      - {series: 'argosy_gateway_connected{job="argosy", instance="n1", gateway="dmz-1"}', values: 0x10}
      - {series: 'argosy_gateway_connected{job="argosy", instance="n2", gateway="dmz-1"}', values: 0x10}
      - {series: 'argosy_gateway_connected{job="argosy", instance="n1", gateway="dmz-2"}', values: 0x10}
      - {series: 'argosy_gateway_connected{job="argosy", instance="n2", gateway="dmz-2"}', values: 1x10}
    alert_rule_test:
      - alertname: ArgosyGatewayDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: argosy, gateway: dmz-1, severity: critical}
            exp_annotations:
              summary: No node is connected to gateway dmz-1.
              runbook: docs/operations/runbooks.md#argosygatewaydown
      - alertname: ArgosyGatewayDegraded
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: argosy, gateway: dmz-2, severity: warning}
            exp_annotations:
              summary: A node is not connected to gateway dmz-2, or the gateway cannot open a port.
              runbook: docs/operations/runbooks.md#argosygatewaydegraded

  - name: ArgosyIdentityProviderDown
    interval: 1m
    input_series:
      - {series: 'argosy_identity_provider_up{job="argosy", instance="n1", provider="corp"}', values: 0x90}
      - {series: 'argosy_identity_provider_up{job="argosy", instance="n1", provider="portal"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyIdentityProviderDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, provider: corp, severity: critical}
            exp_annotations:
              summary: Identity provider corp is unavailable on n1.
              runbook: docs/operations/runbooks.md#argosyidentityproviderdown

  - name: ArgosyScannerFailing
    interval: 1m
    input_series:
      - {series: 'argosy_scanner_failing{job="argosy", instance="n1", scanner="clamav"}', values: 1x90}
      - {series: 'argosy_scanner_failing{job="argosy", instance="n2", scanner="clamav"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyScannerFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, scanner: clamav, severity: critical}
            exp_annotations:
              summary: Scanner clamav is failing on n1.
              runbook: docs/operations/runbooks.md#argosyscannerfailing

  - name: ArgosyHandlerFailing
    interval: 1m
    input_series:
      - {series: 'argosy_handler_failing{job="argosy", instance="n1", handler="erp"}', values: 1x90}
      - {series: 'argosy_handler_failing{job="argosy", instance="n1", handler="siem"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyHandlerFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, handler: erp, severity: warning}
            exp_annotations:
              summary: Event handler erp is failing on n1.
              runbook: docs/operations/runbooks.md#argosyhandlerfailing

  - name: ArgosyHandlerLagging
    interval: 1m
    input_series:
      - {series: 'argosy_handler_lag_seconds{job="argosy", instance="n1", handler="erp"}', values: 0+60x90}
      - {series: 'argosy_handler_lag_seconds{job="argosy", instance="n1", handler="siem"}', values: 5x90}
    alert_rule_test:
      - alertname: ArgosyHandlerLagging
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, handler: erp, severity: warning}
            exp_annotations:
              summary: Event handler erp is more than 15 minutes behind on n1.
              runbook: docs/operations/runbooks.md#argosyhandlerlagging

  - name: ArgosyHandlerDeadLetters
    interval: 1m
    input_series:
      - {series: 'argosy_handler_dead_letters{job="argosy", instance="n1", handler="erp"}', values: 2x90}
      - {series: 'argosy_handler_dead_letters{job="argosy", instance="n1", handler="siem"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyHandlerDeadLetters
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, handler: erp, severity: warning}
            exp_annotations:
              summary: Event handler erp has dead letters.
              runbook: docs/operations/runbooks.md#argosyhandlerdeadletters

  - name: ArgosyHandlerEventsExpired
    interval: 1m
    input_series:
      - {series: 'argosy_handler_expired_total{job="argosy", instance="n1", handler="erp"}', values: 0x30 7x60}
      - {series: 'argosy_handler_expired_total{job="argosy", instance="n1", handler="siem"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyHandlerEventsExpired
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, handler: erp, severity: critical}
            exp_annotations:
              summary: Events expired before event handler erp delivered them.
              runbook: docs/operations/runbooks.md#argosyhandlereventsexpired

  - name: ArgosyFilesNeedAttention
    interval: 1m
    input_series:
      - {series: 'argosy_alerts{job="argosy", instance="n1", cause="in-doubt", state="open"}', values: 2x90}
      - {series: 'argosy_alerts{job="argosy", instance="n2", cause="in-doubt", state="open"}', values: 2x90}
      - {series: 'argosy_alerts{job="argosy", instance="n1", cause="unmatched", state="waiting"}', values: 1x90}
      - {series: 'argosy_alerts{job="argosy", instance="n1", cause="late", state="dismissed"}', values: 1x90}
    alert_rule_test:
      - alertname: ArgosyFilesNeedAttention
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, cause: in-doubt, severity: warning}
            exp_annotations:
              summary: Files do not move, with the cause in-doubt.
              runbook: docs/operations/runbooks.md#argosyfilesneedattention

  - name: ArgosyJobFailing
    interval: 1m
    input_series:
      - {series: 'argosy_job_failing{job="argosy", instance="n1", name="backup/daily"}', values: 1x90}
      - {series: 'argosy_job_failing{job="argosy", instance="n1", name="backup/hourly"}', values: 0x90}
    alert_rule_test:
      - alertname: ArgosyJobFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, name: backup/daily, severity: warning}
            exp_annotations:
              summary: Job backup/daily is failing.
              runbook: docs/operations/runbooks.md#argosyjobfailing

  - name: ArgosyJobsPaused
    interval: 1m
    input_series:
      - {series: 'argosy_jobs_paused{job="argosy", instance="n1"}', values: 1x90}
      - {series: 'argosy_jobs_paused{job="argosy", instance="n4", cluster="other"}', values: 0x30 1x60}
    alert_rule_test:
      - alertname: ArgosyJobsPaused
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: argosy, severity: warning}
            exp_annotations:
              summary: Jobs are paused, so no backups are made, no certificates are renewed and no events are delivered.
              runbook: docs/operations/runbooks.md#argosyjobspaused

  - name: ArgosyAuditReplicationLagging
    interval: 1m
    input_series:
      - {series: 'argosy_audit_replication_lag_seconds{job="argosy", instance="n1", peer="n2"}', values: 0+60x30}
      - {series: 'argosy_audit_replication_lag_seconds{job="argosy", instance="n1", peer="n3"}', values: 0+60x30}
      - {series: 'argosy_audit_replication_lag_seconds{job="argosy", instance="n2", peer="n1"}', values: 1x30}
      - {series: 'argosy_peer_reachable{job="argosy", instance="n1", peer="n2"}', values: 1x30}
      - {series: 'argosy_peer_reachable{job="argosy", instance="n1", peer="n3"}', values: 0x30}
      - {series: 'argosy_peer_reachable{job="argosy", instance="n2", peer="n1"}', values: 1x30}
    alert_rule_test:
      - alertname: ArgosyAuditReplicationLagging
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, peer: n2, severity: warning}
            exp_annotations:
              summary: n1 lacks recent events of n2.
              runbook: docs/operations/runbooks.md#argosyauditreplicationlagging

  - name: ArgosyAuditIndexBehind
    interval: 1m
    input_series:
      - {series: 'argosy_audit_index_lag_events{job="argosy", instance="n1"}', values: 50000x30}
      - {series: 'argosy_audit_index_failures_total{job="argosy", instance="n2"}', values: 0+1x30}
      - {series: 'argosy_audit_index_lag_events{job="argosy", instance="n3"}', values: 200x30}
      - {series: 'argosy_audit_index_failures_total{job="argosy", instance="n3"}', values: 0 0 1x28}
    alert_rule_test:
      - alertname: ArgosyAuditIndexBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: The search index of n1 stays behind or keeps failing.
              runbook: docs/operations/runbooks.md#argosyauditindexbehind
          - exp_labels: {job: argosy, instance: n2, severity: warning}
            exp_annotations:
              summary: The search index of n2 stays behind or keeps failing.
              runbook: docs/operations/runbooks.md#argosyauditindexbehind

  - name: ArgosyAuditExpiringEarly
    interval: 1m
    input_series:
      - {series: 'argosy_audit_early_expiries_total{job="argosy", instance="n1"}', values: 0 0 1x10}
      - {series: 'argosy_audit_early_expiries_total{job="argosy", instance="n2"}', values: 3x12}
    alert_rule_test:
      - alertname: ArgosyAuditExpiringEarly
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 is deleting audit events for lack of space.
              runbook: docs/operations/runbooks.md#argosyauditexpiringearly

  - name: ArgosyAccountThrottled
    interval: 1m
    input_series:
      - {series: 'argosy_audit_throttled_operations_total{job="argosy", instance="n1"}', values: 0 0 5x20}
      - {series: 'argosy_audit_throttled_operations_total{job="argosy", instance="n2"}', values: 3x22}
    alert_rule_test:
      - alertname: ArgosyAccountThrottled
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 is slowing down an account that has used up its audit budget.
              runbook: docs/operations/runbooks.md#argosyaccountthrottled
      - alertname: ArgosyAccountThrottled
        eval_time: 20m
        exp_alerts: []

  - name: ArgosyAuditConflict
    interval: 1m
    input_series:
      - {series: 'argosy_audit_conflicts{job="argosy", instance="n1"}', values: 1x10}
      - {series: 'argosy_audit_conflicts{job="argosy", instance="n2"}', values: 0x10}
    alert_rule_test:
      - alertname: ArgosyAuditConflict
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: argosy, instance: n1, severity: critical}
            exp_annotations:
              summary: n1 has found copies of the audit log that contradict each other.
              runbook: docs/operations/runbooks.md#argosyauditconflict

  - name: GarageNodeDown
    interval: 1m
    input_series:
      - {series: 'up{job="garage", instance="n1"}', values: 0x90}
      - {series: 'up{job="garage", instance="n2"}', values: 1x58 0 0 1x30}
    alert_rule_test:
      - alertname: GarageNodeDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: garage, instance: n1, severity: warning}
            exp_annotations:
              summary: Prometheus cannot scrape Garage on n1.
              runbook: docs/operations/runbooks.md#garagenodedown

  - name: GarageDegraded
    interval: 1m
    input_series:
      - {series: 'cluster_healthy{job="garage", instance="n1"}', values: 1x10 0x80}
      - {series: 'cluster_healthy{job="garage", instance="n2"}', values: 1x90}
    alert_rule_test:
      - alertname: GarageDegraded
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: garage, severity: warning}
            exp_annotations:
              summary: A Garage node is disconnected, so new files have only two copies.
              runbook: docs/operations/runbooks.md#garagedegraded
      - alertname: GarageDegraded
        eval_time: 13m
        exp_alerts: []

  - name: GarageUnavailable
    interval: 1m
    input_series:
      - {series: 'cluster_available{job="garage", instance="n1"}', values: 0x90}
      - {series: 'cluster_available{job="garage", instance="n2"}', values: 1x90}
    alert_rule_test:
      - alertname: GarageUnavailable
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: garage, instance: n1, severity: critical}
            exp_annotations:
              summary: Garage on n1 has no quorum, so it cannot read or write files.
              runbook: docs/operations/runbooks.md#garageunavailable

  - name: GarageLowSpace
    interval: 1m
    input_series:
      - {series: 'garage_local_disk_avail{job="garage", instance="n1", volume="data"}', values: 14e9x90}
      - {series: 'garage_local_disk_avail{job="garage", instance="n2", volume="data"}', values: 16e9x90}
      - {series: 'garage_local_disk_avail{job="garage", instance="n3", volume="metadata"}', values: 3e9x90}
      - {series: 'garage_local_disk_total{job="garage", instance="n1", volume="data"}', values: 100e9x90}
      - {series: 'garage_local_disk_total{job="garage", instance="n2", volume="data"}', values: 100e9x90}
      - {series: 'garage_local_disk_total{job="garage", instance="n3", volume="metadata"}', values: 5e9x90}
    alert_rule_test:
      - alertname: GarageLowSpace
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: garage, instance: n1, severity: warning}
            exp_annotations:
              summary: Garage on n1 has less than 15% or 4 GiB of free space.
              runbook: docs/operations/runbooks.md#garagelowspace
          - exp_labels: {job: garage, instance: n3, severity: warning}
            exp_annotations:
              summary: Garage on n3 has less than 15% or 4 GiB of free space.
              runbook: docs/operations/runbooks.md#garagelowspace

  - name: GarageDiskFull
    interval: 1m
    input_series:
      - {series: 'garage_local_disk_avail{job="garage", instance="n1", volume="data"}', values: 1e9x59 4096x30}
      - {series: 'garage_local_disk_avail{job="garage", instance="n1", volume="metadata"}', values: 1e9x90}
      - {series: 'garage_local_disk_avail{job="garage", instance="n2", volume="data"}', values: 1e9x90}
    alert_rule_test:
      - alertname: GarageDiskFull
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: garage, instance: n1, severity: critical}
            exp_annotations:
              summary: The disk of Garage on n1 is full, so it gets no copies of new files.
              runbook: docs/operations/runbooks.md#garagediskfull

  - name: GarageBlocksDamaged
    interval: 1m
    input_series:
      - {series: 'block_corruption_counter{job="garage", instance="n1"}', values: _x140 1x20}
      - {series: 'block_corruption_counter{job="garage", instance="n2"}', values: 1x140 2x20}
      - {series: 'block_corruption_counter{job="garage", instance="n3"}', values: 5x160}
    alert_rule_test:
      - alertname: GarageBlocksDamaged
        eval_time: 150m
        exp_alerts:
          - exp_labels: {job: garage, instance: n1, severity: critical}
            exp_annotations:
              summary: Garage on n1 has found damaged blocks on its disk.
              runbook: docs/operations/runbooks.md#garageblocksdamaged
          - exp_labels: {job: garage, instance: n2, severity: critical}
            exp_annotations:
              summary: Garage on n2 has found damaged blocks on its disk.
              runbook: docs/operations/runbooks.md#garageblocksdamaged

  - name: GarageBlocksMissing
    interval: 1m
    input_series:
      - {series: 'block_resync_errored_blocks{job="garage", instance="n1"}', values: 2x90}
      - {series: 'block_resync_errored_blocks{job="garage", instance="n2"}', values: 0x50 2x40}
    alert_rule_test:
      - alertname: GarageBlocksMissing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: garage, instance: n1, severity: warning}
            exp_annotations:
              summary: Garage on n1 cannot restore its copy of some blocks.
              runbook: docs/operations/runbooks.md#garageblocksmissing
