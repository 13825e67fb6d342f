//! The leases of jobs, observed through a backup schedule.

use serde_json::Value;

use crate::support::{Cluster, concurrent_guard, eventually, limits};

#[test]
#[ignore = "full: waits for a lease to expire"]
fn job_moves_on_drain_and_failure_and_can_be_paused() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let cli = |node: usize, command: &str| {
        let args: Vec<_> = command.split(' ').collect();
        cluster.cli(node, &args, b"correct horse battery staple\n")
    };
    let jobs = |observer: usize| cluster.api(observer).get("/api/v1/jobs").assert_ok().json()["jobs"].clone();
    let backups_by = |node: usize| {
        let files = argosy_events::list_segments(&cluster.nodes[node].data_dir.join("events")).unwrap();
        let journal = files
            .iter()
            .map(|file| String::from_utf8(file.read().unwrap()).unwrap_or_default());
        let journal: String = journal.collect();
        let is_backup = |line: &&str| line.contains("\"scheduled-backup\"") && line.contains("\"success\"");
        journal.lines().filter(is_backup).count()
    };
    let wait_for_backup = |node: usize| {
        let before = backups_by(node);
        eventually("a backup", limits::START, || {
            (backups_by(node) > before).then_some(()).ok_or_else(String::new)
        });
    };
    let new_holder = |observer: usize, previous: Option<usize>| {
        let holder = eventually("a new holder", limits::START, || {
            let jobs = jobs(observer);
            let holder = cluster.nodes.iter().position(|node| jobs[0]["node"] == node.name);
            holder
                .filter(|holder| Some(*holder) != previous)
                .ok_or_else(|| jobs.to_string())
        });
        wait_for_backup(holder);
        holder
    };

    let create = "backup schedule create often --storage files --folder /backups --interval 1s --max-backups 2";
    cli(0, &format!("{create} --backup-passphrase-file -")).assert_ok();
    let first = new_holder(0, None);
    let by_others: usize = (0..3).filter(|node| *node != first).map(backups_by).sum();
    assert_eq!(by_others, 0);

    cli(first, "node drain").assert_ok();
    let second = new_holder(first, Some(first));
    cli(first, "node undrain").assert_ok();

    cluster.nodes[second].pause();
    let third = new_holder(first, Some(second));
    let before = backups_by(second);
    cluster.nodes[second].resume();
    for _ in 0..3 {
        wait_for_backup(third);
    }
    // The process may have been paused between a backup and its event.
    assert!(backups_by(second) <= before + 1, "the previous holder continued");

    cli(third, "node job pause").assert_ok();
    assert_eq!(jobs(third)[0]["state"], "paused");
    let status = cli(third, "status").assert_failed().combined();
    assert!(status.contains("argosy node job resume"), "{status}");
    std::thread::sleep(std::time::Duration::from_secs(2));
    let before = backups_by(third);
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(backups_by(third), before, "a paused job continued");
    cli(third, "node job resume").assert_ok();
    new_holder(third, None);

    cli(third, "backup schedule delete often --yes").assert_ok();
    eventually("the job to be removed", limits::START, || match jobs(third) {
        Value::Array(jobs) if jobs.is_empty() => Ok(()),
        jobs => Err(jobs.to_string()),
    });
}
