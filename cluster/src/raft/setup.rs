//! Builds the openraft configuration from a [`CoreConfig`].

use openraft::{Config, ConfigError, SnapshotPolicy};

use super::CoreConfig;
use crate::limits::{MAX_APPEND_ENTRIES, SNAPSHOT_SEND_TIMEOUT};

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).max(1)
}

pub(super) fn raft_config(config: &CoreConfig) -> Result<Config, ConfigError> {
    Config {
        cluster_name: "argosy".to_owned(),
        // In effect the timeout of a heartbeat, because `timing` triggers heartbeats more often.
        heartbeat_interval: millis(config.heartbeat * 8),
        election_timeout_min: millis(config.min_election_timeout()),
        election_timeout_max: millis(config.max_election_timeout()),
        install_snapshot_timeout: millis(SNAPSHOT_SEND_TIMEOUT),
        max_payload_entries: MAX_APPEND_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_interval.max(1)),
        max_in_snapshot_log_to_keep: config.trailing_logs,
        replication_lag_threshold: config.snapshot_interval.max(1).saturating_add(config.trailing_logs),
        // A node that rejoins after a partition must not disrupt a healthy leader.
        enable_pre_vote: Some(true),
        // A restarted leader must win a new election, because its state machine may be behind what it had acknowledged.
        enable_leader_restore: Some(false),
        backoff: Some(format!(
            "{}ms {}ms ...1s",
            millis(config.heartbeat),
            millis(config.heartbeat * 2)
        )),
        ..Config::default()
    }
    .validate()
}
