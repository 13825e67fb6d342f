//! The job that maintains the alerts.
//!
//! Each source is read in its own loop, and a round uses the latest results. So a slow source delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_audit::{AuditIndex, SearchError};
use argosy_auth::Authenticator;
use argosy_model::catalog::tables::alerts::{AlertOp, JOB_KIND};
use argosy_model::catalog::{JobId, OperationalOp, SETTINGS_NAME, Transaction, View};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease, LeaseError};
use argosy_partners::health::Facts;
use argosy_util::task::blocking;
use argosy_vfs::Vfs;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, try_join_all};
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, timeout};

use crate::configuration::{Configuration, changed_partners, has_same_objects};
use crate::events;
use crate::indexed::Indexed;
use crate::limits::{self, Damper};
use crate::observations::Observations;
use crate::probes::Probes;
use crate::transfers::Runs;
use crate::uploads::Uploads;

/// Interval between rounds, and between reads of a source.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Time by which a round follows the reads, so that most of them have finished.
const ROUND_OFFSET: Duration = Duration::from_millis(750);
/// Timeout for the response of a node.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// Duration of a read from the index after which the previous result is no longer used.
const MAX_READ_TIME: Duration = Duration::from_secs(10);
/// The pause after a read from the index, as a multiple of its duration.
const READ_PAUSE_FACTOR: u32 = 10;
/// Upper limit of that pause.
const MAX_READ_PAUSE: Duration = Duration::from_secs(10);
/// The pause after a check of the configuration, as a multiple of its duration. Checks take at most 2% of the time.
const CHECK_PAUSE_FACTOR: u32 = 49;
/// Interval at which an unchanged configuration is checked, because accounts and invitations expire.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// For this time for each partner after a check of all, a change to a partner leads to a check of that one only.
const CHECK_INTERVAL_PER_PARTNER: Duration = Duration::from_millis(60);
/// Time for which the index must have been unreadable before the job reports that.
const MAX_UNREAD_TIME: Duration = Duration::from_secs(60);
/// Maximum number of changes in one commit. So many alerts of the largest size fit into a command.
const MAX_BATCH_CHANGES: usize = 50;

type Latest = watch::Sender<Observations>;

/// The kind of the one job that maintains the alerts.
#[derive(Clone)]
pub struct AlertJob {
    /// This node.
    pub node: NodeHandle,
    /// The audit log.
    pub index: Arc<AuditIndex>,
    /// The storages.
    pub vfs: Vfs,
    /// Knows whether an account can log in.
    pub authenticator: Authenticator,
}

impl Job for AlertJob {
    fn kind(&self) -> &'static str {
        JOB_KIND
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        let is_idle = view.partners.is_empty()
            && view.transfers.is_empty()
            && view.expected_files.is_empty()
            && view.scanners.is_empty()
            && view.operational.alerts.is_empty();
        if is_idle {
            return Vec::new();
        }

        Vec::from_iter(Name::parse(SETTINGS_NAME).ok())
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        self.clone().monitor(JobId::new(JOB_KIND, &name), lease).boxed()
    }
}

impl AlertJob {
    async fn monitor(self, job: JobId, lease: Lease) -> Result<(), JobError> {
        let latest = Latest::default();
        let loops = vec![
            self.poll_nodes(&latest).boxed(),
            self.poll_index(&latest).boxed(),
            self.poll_uploads(&latest).boxed(),
            self.poll_configuration(&latest).boxed(),
            self.maintain(&job, &lease, &latest).boxed(),
        ];

        try_join_all(loops).await?;
        Ok(())
    }

    /// Does the rounds, until the lease is lost.
    async fn maintain(&self, job: &JobId, lease: &Lease, latest: &Latest) -> Result<(), JobError> {
        let mut rounds = ticks(ROUND_OFFSET);
        let mut damper = Damper::default();
        let mut announced = self.node.view().operational.alerts.clone();
        let mut read_at = Instant::now();

        loop {
            rounds.tick().await;
            let observations = latest.borrow().clone();
            if observations.indexed.is_some() && observations.uploads.is_some() {
                read_at = Instant::now();
            }

            let view = self.node.view();
            let now = self.node.clock.now();
            let assessed = view.clone();
            let mut changes = blocking(move || observations.changes(&assessed, now)).await?;
            damper.postpone_details(&view, &mut changes, now);
            let refused = limits::admit(&view, &mut changes);

            let problem = if read_at.elapsed() > MAX_UNREAD_TIME {
                Some("some alerts are missing or out of date, because the audit log cannot be searched".to_owned())
            } else if refused > 0 {
                Some("some alerts are missing, because there are too many".to_owned())
            } else {
                None
            };
            if let Err(error) = commit(lease, changes, problem).await {
                tracing::debug!(%error, "failed to change the alerts; will retry");
            }

            // The events follow from the table, because a commit whose outcome is unknown may have taken effect.
            let view = self.node.view();
            if view.operational.leases.get(job).map(|held| held.token) != Some(lease.token()) {
                return Ok(());
            }
            for (subject, event) in events::since(&announced, &view) {
                self.node.journal.record_for(Some(subject), event);
            }
            announced = view.operational.alerts.clone();
        }
    }

    async fn poll_nodes(&self, latest: &Latest) -> Result<(), JobError> {
        let mut polls = ticks(Duration::ZERO);
        let mut runs = Arc::new(Runs::default());

        loop {
            polls.tick().await;
            let (next, probes) = tokio::join!(
                runs.poll(&self.node, PEER_TIMEOUT),
                Probes::poll(&self.node, PEER_TIMEOUT)
            );

            runs = Arc::new(next);
            latest.send_modify(|all| {
                all.runs = runs.clone();
                all.probes = Arc::new(probes);
            });
        }
    }

    async fn poll_index(&self, latest: &Latest) -> Result<(), JobError> {
        let mut polls = ticks(Duration::ZERO);
        let pauses = latest.borrow().pauses.clone();

        loop {
            polls.tick().await;
            let view = self.node.view();
            let query = Indexed::read(&self.index, &pauses, &view, self.node.clock.now()).boxed();
            self.read(query, latest, |all| &mut all.indexed).await;
        }
    }

    async fn poll_uploads(&self, latest: &Latest) -> Result<(), JobError> {
        let mut polls = ticks(Duration::ZERO);
        let mut uploads = Uploads::new(self.index.clone(), self.node.clone(), self.vfs.clone());

        loop {
            polls.tick().await;
            let view = self.node.view();
            let query = uploads.symptoms(&view, self.node.clock.now()).boxed();
            self.read(query, latest, |all| &mut all.uploads).await;
        }
    }

    /// Puts the result of `query` into its `slot`, which is empty after a failure and while the query is overdue.
    async fn read<T>(
        &self,
        query: BoxFuture<'_, Result<T, SearchError>>,
        latest: &Latest,
        slot: fn(&mut Observations) -> &mut Option<Arc<T>>,
    ) {
        let mut read = pin!(async {
            // An index that is being rebuilt responds, but lacks events.
            self.index.catch_up().await;

            let started = Instant::now();
            let result = query.await;
            if let Err(error) = &result {
                tracing::debug!(%error, "failed to search the audit log; will retry");
            }

            latest.send_modify(|all| *slot(all) = result.ok().map(Arc::new));
            started.elapsed()
        });

        if let Ok(duration) = timeout(MAX_READ_TIME, &mut read).await {
            sleep(MAX_READ_PAUSE.min(duration * READ_PAUSE_FACTOR)).await;
        } else {
            latest.send_modify(|all| *slot(all) = None);
            read.await;
            sleep(MAX_READ_PAUSE).await;
        }
    }

    async fn poll_configuration(&self, latest: &Latest) -> Result<(), JobError> {
        let mut polls = ticks(Duration::ZERO);

        loop {
            let view = self.node.view();
            let started = Instant::now();
            let all = view.partners.keys().cloned().collect();
            let mut result = self.check(Arc::default(), &view, all, latest).await?;

            let postponement = CHECK_INTERVAL_PER_PARTNER * view.partners.len() as u32;
            let mut checked = view.clone();
            while started.elapsed() < CHECK_INTERVAL {
                let next = self.node.view();
                if started.elapsed() >= postponement && !has_same_objects(&view, &next) {
                    break;
                }

                let Some(partners) = changed_partners(&checked, &next) else {
                    break;
                };
                if !partners.is_empty() {
                    result = self.check(result, &next, partners, latest).await?;
                }

                checked = next;
                polls.tick().await;
            }
        }
    }

    /// Checks `partners`, publishes the result together with the `earlier` one for the others, and pauses.
    async fn check(
        &self,
        earlier: Arc<Configuration>,
        view: &Arc<View>,
        partners: BTreeSet<Name>,
        latest: &Latest,
    ) -> Result<Arc<Configuration>, JobError> {
        let facts = Facts::of_configuration(view.clone(), self.node.clock.now(), self.authenticator.clone());
        let started = Instant::now();
        let result = Arc::new(blocking(move || earlier.check(&facts, &partners)).await?);

        latest.send_modify(|all| all.configuration = Some(result.clone()));
        sleep(started.elapsed() * CHECK_PAUSE_FACTOR).await;
        Ok(result)
    }
}

fn ticks(offset: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + offset, ROUND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Commits `changes`, and the `problem` of the job if it is a new one.
async fn commit(lease: &Lease, changes: BTreeMap<String, AlertOp>, problem: Option<String>) -> Result<(), LeaseError> {
    let mut operations = Vec::new();
    for (id, change) in changes {
        operations.push(OperationalOp::Alert { id, change });
    }

    for batch in operations.chunks(MAX_BATCH_CHANGES) {
        let transaction = Transaction {
            operational: batch.to_vec(),
            ..Transaction::default()
        };
        lease.commit(transaction).await?;
    }

    lease.report(problem).await
}
