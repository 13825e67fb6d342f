//! Checks the text of a scrape, line by line.

use std::time::Duration;

use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::Service;
use argosy_model::catalog::testing::object;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_node::clock_skew::Clocks;

use super::*;

#[test]
fn scrape_reports_state_and_counters() {
    let metrics = Metrics::default();
    let dir = tempfile::tempdir().unwrap();
    let journal = Journal::open_with_metrics(dir.path(), "n", Clock::system(), &metrics).unwrap();
    let ftp = Name::parse("ftp").unwrap();
    let ssh = object("ssh", Service::sftp(22, Vec::new()));
    let mut view = View::default();
    view.services.insert(ssh.name.clone(), ssh);
    journal.counters().received("ftp", &ftp, 0);
    journal.counters().sent("ftp", &ftp, 6);
    journal
        .counters()
        .fsynced(&Name::parse("disk").unwrap(), Duration::from_millis(250));
    let names = ["disk", "nfs"].map(|name| Name::parse(name).unwrap());
    let system = Clock::fixed(UnixMillis(1_800_000_000_000));
    let clocks = Clocks {
        system,
        cluster: Clock::fixed(UnixMillis(1_800_000_090_500)),
    };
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
        peers: [(2, true), (3, false)]
            .map(|(id, reachable)| {
                let round_trip = Some(Duration::from_millis(250));
                (
                    argosy_cluster::NodeId(id),
                    argosy_cluster::PeerLink { reachable, round_trip },
                )
            })
            .into(),
        feature_level: 1,
        state_hash: String::new(),
        log_fsyncs: 5,
        log_fsync_seconds: 0.25,
        health: Default::default(),
    };
    let enforced = EnforcementStatus {
        revision: 8,
        ..EnforcementStatus::default()
    };
    metrics.on_scrape("node", move |samples| {
        build(samples);
        cluster(samples, &status);
        enforcement(samples, &enforced);
        sessions(samples, &view, [("ftp", &ftp); 2].into_iter());
        storages(samples, names.iter(), |name| name.as_str() == "disk");
        clocks.report_metrics(samples);
        argosy_auth::lockout::leader::report_metrics(samples, &View::default(), UnixMillis(0));
    });
    let text = metrics.render();
    for line in [
        concat!("argosy_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1"),
        "argosy_raft_term 4",
        "argosy_clock_offset_seconds -90.5",
        "argosy_raft_is_leader 1",
        "argosy_raft_has_leader 1",
        "argosy_peer_reachable{peer=\"2\"} 1",
        "argosy_peer_reachable{peer=\"3\"} 0",
        "argosy_peer_round_trip_seconds{peer=\"2\"} 0.25",
        "argosy_raft_committed_index 10",
        "argosy_raft_applied_index 8",
        "argosy_raft_apply_lag_entries 2",
        "argosy_raft_log_fsync_seconds_total 0.25",
        "argosy_raft_replicated_index{member=\"2\"} 9",
        "argosy_state_diverged 0",
        "argosy_data_dir_low_space 0",
        "argosy_leader_last_contact_seconds 0",
        "argosy_enforced_revision 8",
        "argosy_sessions{protocol=\"ftp\",service=\"ftp\"} 2",
        "argosy_sessions{protocol=\"sftp\",service=\"ssh\"} 0",
        "argosy_bans{target=\"account\"} 0",
        "argosy_traffic_bytes_total{direction=\"in\",protocol=\"ftp\",service=\"ftp\"} 0",
        "argosy_traffic_bytes_total{direction=\"out\",protocol=\"ftp\",service=\"ftp\"} 6",
        "argosy_storage_fsync_duration_seconds_bucket{storage=\"disk\",le=\"0.1\"} 0",
        "argosy_storage_fsync_duration_seconds_bucket{storage=\"disk\",le=\"0.5\"} 1",
        "argosy_storage_fsync_duration_seconds_sum{storage=\"disk\"} 0.25",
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
