//! Randomized simulation tests. A failure prints its seed and a replay command. Set `ARGOSY_SIM_SEEDS` to run more
//! seeds.

use std::time::Duration;

use super::run::{self, RunPlan, run};

fn plan(seed: u64) -> RunPlan {
    RunPlan {
        seed,
        faults: 5,
        ack_before_sync: false,
        sync_latency: Duration::from_millis(2),
    }
}

fn env_u64(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn acknowledged_writes_survive_faults() {
    let seeds = match env_u64("ARGOSY_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..env_u64("ARGOSY_SIM_SEEDS").unwrap_or(2),
    };
    let mut total = run::RunReport::default();
    for seed in seeds {
        match run(plan(seed)) {
            Ok(report) => {
                println!("seed {seed}: {report:?}");
                total.acknowledged += report.acknowledged;
                total.retried += report.retried;
                total.terms += report.terms;
                total.snapshots += report.snapshots;
            }
            Err(error) => panic!(
                "seed {seed}: {error}\nreplay: ARGOSY_SIM_SEED={seed} cargo test --workspace \
                 acknowledged_writes_survive_faults -- --nocapture"
            ),
        }
    }
    println!("{total:?}");
}

#[test]
fn same_seed_reproduces_run() {
    assert_eq!(run(plan(7)), run(plan(7)));
}

#[test]
fn detects_disk_that_acks_before_sync() {
    let caught = (0..60).find(|seed| {
        let faulty = RunPlan {
            ack_before_sync: true,
            sync_latency: Duration::from_millis(40),
            ..plan(*seed)
        };
        run(faulty).is_err()
    });
    assert!(caught.is_some(), "the simulation did not detect the injected bug");
}
