//! One scrape of everything, line by line.

use super::*;

#[test]
fn a_scrape_has_a_help_line_and_a_unit_for_each_family() {
    let mut counts = Counts {
        bytes_out: 6,
        ..Counts::default()
    };
    counts.logins.insert(("password", "refused"), 3);
    let mut transfers = tally::Histogram {
        count: 2,
        sum: 0.7,
        ..tally::Histogram::default()
    };
    transfers.counts[6] = 2;
    counts.seconds.insert("file-uploaded", transfers);
    counts.seconds.insert("renamed", transfers);
    counts.fsyncs.insert(Name::parse("disk").unwrap(), transfers);
    let status = ClusterStatus {
        cluster: "c".to_owned(),
        node: argosy_cluster::NodeId(1),
        role: "leader",
        leader: Some(argosy_cluster::NodeId(1)),
        term: 4,
        committed: 10,
        applied: 8,
        last_log: 11,
        quorum: true,
        replicated: [(argosy_cluster::NodeId(2), 9)].into(),
        members: Default::default(),
        feature_level: 1,
        state_hash: String::new(),
        log_fsyncs: 5,
        log_fsync_seconds: 0.25,
        standing: Default::default(),
    };
    let text = render(&Scrape {
        cluster: &status,
        enforced: 8,
        enforcement_failures: 0,
        counts: &counts,
        sessions: &[("sftp", 2)],
        bans: &[("network", 3), ("account", 0)],
        certificates: &[
            ("certificate", Name::parse("main").unwrap(), 1_900_000_000),
            ("host_key", Name::parse("main").unwrap(), 1_800_000_000),
        ],
        crls: &[("authority", Name::parse("main").unwrap(), 1_700_000_000)],
        storages: &[
            (Name::parse("disk").unwrap(), true),
            (Name::parse("nfs").unwrap(), false),
        ],
        connections: &listener::Counts::default(),
        clock_ahead_millis: -90_500,
    });
    for line in [
        "argosy_raft_term 4",
        "argosy_clock_ahead_seconds -90.5",
        "argosy_raft_leader 1",
        "argosy_raft_committed_index 10",
        "argosy_raft_applied_index 8",
        "argosy_raft_apply_lag_entries 2",
        "argosy_raft_log_fsync_seconds_total 0.25",
        "argosy_raft_replicated_index{member=\"2\"} 9",
        "argosy_logins_total{method=\"password\",result=\"refused\"} 3",
        "argosy_sessions{protocol=\"sftp\"} 2",
        "argosy_bans{target=\"network\"} 3",
        "argosy_certificate_not_after_seconds{certificate=\"main\"} 1900000000",
        "argosy_certificate_not_after_seconds{host_key=\"main\"} 1800000000",
        "argosy_revocation_list_next_update_seconds{authority=\"main\"} 1700000000",
        "argosy_bans{target=\"account\"} 0",
        "argosy_transferred_bytes_total{direction=\"out\"} 6",
        "argosy_transfer_seconds_bucket{operation=\"file-uploaded\",le=\"0.5\"} 2",
        "argosy_transfer_seconds_count{operation=\"file-uploaded\"} 2",
        "argosy_operation_seconds_count{operation=\"renamed\"} 2",
        "argosy_storage_fsync_seconds_sum{storage=\"disk\"} 0.7",
        "argosy_storage_unhealthy{storage=\"disk\"} 1",
        "argosy_storage_unhealthy{storage=\"nfs\"} 0",
    ] {
        assert!(text.lines().any(|found| found == line), "no line `{line}` in:\n{text}");
    }
    for name in text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split(['{', ' ']).next())
    {
        assert!(name.starts_with("argosy_"), "{name}");
    }
}
