//! Takes the steps that are due. Each node takes those of its own records, and the leader those of a node that is down.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::ClusterStatus;
use argosy_model::catalog::tables::file_records::{FileRecord, FileRecords, RecordId, Stage};
use argosy_model::catalog::{Kind, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_records::{Known, Table};
use argosy_util::backoff;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::handover::{folder_of, is_emptied};
use super::stored::explain;
use super::table::is_shared;
use crate::limits::OWN_UPLOAD_TIME;
use crate::{Inner, Vfs, VfsError};

/// How long a record lasts that a transfer or a client may still need.
const MAX_RECORD_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// The leader also takes a step of a node that is up once it is overdue by this much.
const TAKEOVER_DELAY: Duration = Duration::from_secs(600);
/// Interval at which a node checks whether it has to take the step of another.
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(2);
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// The delays after a failure grow from the first of these to the second.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);
/// Maximum number of steps that a node takes on one storage at the same time.
const CONCURRENT_STEPS: usize = 64;

impl Inner {
    /// Returns when the next step of `record` is due.
    fn next_step_time(&self, record: &FileRecord) -> UnixMillis {
        let progress = &record.progress;
        match record.stage {
            Stage::Open { .. } => match self.handover_time(record) {
                Some(time) => time,
                None if progress.has_arrived => progress.used,
                None => progress.used + OWN_UPLOAD_TIME,
            },
            Stage::HandedOver { .. } | Stage::Withdrawn { .. } | Stage::Unacknowledged { .. } => {
                progress.used.min(self.clock.now())
            }
            Stage::Published { .. }
                if progress.has_arrived && !is_emptied(&(self.view)(), &folder_of(&record.place)) =>
            {
                let end = progress.used + OWN_UPLOAD_TIME;
                self.handover_time(record).map_or(end, |time| time.max(end))
            }
            Stage::Published { .. } | Stage::Missing => progress.used + MAX_RECORD_AGE,
        }
    }

    /// Takes the next step of the record `id`, if that is due.
    async fn step(self: &Arc<Self>, id: &RecordId) -> Result<(), VfsError> {
        let Some(known) = self.records.get(id) else {
            return Ok(());
        };
        let record = &known.record;
        if self.next_step_time(record) > self.clock.now() {
            return Ok(());
        }

        let has_storage = (self.view)().storages.get(&record.place.storage).is_some();
        if !is_shared(&known) {
            self.records.forget(&known);
        } else if record.stage.content().is_none() || !has_storage {
            self.records.commit(vec![known.change_to(None)]).await?;
        } else if matches!(record.stage, Stage::Open { .. }) {
            if let Some(used) = self.batch_activity(record) {
                let mut record = FileRecord::clone(record);
                record.progress.used = used;
                if self.next_step_time(&record) > self.clock.now() {
                    self.records.commit(vec![known.change_to(Some(record))]).await?;
                    return Ok(());
                }
            }

            // The handover is rejected if the sender has just used the file.
            let stored = self.stored(&record.place.storage)?;
            if stored.protocol().hand_over(&known).await.map_err(explain)? {
                self.settle(id).await?;
            }
        } else {
            self.settle(id).await?;
        }
        Ok(())
    }

    /// Expires the records that only this node has, and adopts the strays that are due.
    async fn clean_up_records(self: Arc<Self>) {
        for id in self.records.local().rows().keys() {
            let _ = self.step(id).await;
        }

        for content in self.take_due_strays() {
            if let Err(error) = self.adopt(&content).await {
                tracing::warn!(%content, %error, "failed to record an upload that was found on its storage");
            }
        }
    }
}

/// The records in the order of their next steps.
#[derive(Default)]
struct Schedule {
    times: HashMap<RecordId, UnixMillis>,
    by_time: BTreeSet<(UnixMillis, RecordId)>,
}

impl Schedule {
    fn set(&mut self, id: &RecordId, time: Option<UnixMillis>) {
        if let Some(earlier) = self.times.remove(id) {
            self.by_time.remove(&(earlier, id.clone()));
        }
        if let Some(time) = time {
            self.times.insert(id.clone(), time);
            self.by_time.insert((time, id.clone()));
        }
    }

    fn pop(&mut self, now: UnixMillis) -> Option<RecordId> {
        let (_, id) = self.by_time.first().filter(|(time, _)| *time <= now)?.clone();
        self.set(&id, None);
        Some(id)
    }

    fn time_to_next(&self, now: UnixMillis) -> Duration {
        let next = self
            .by_time
            .first()
            .map(|(time, _)| (time.0 - now.0).max(1).unsigned_abs());
        next.map_or(MAX_SLEEP, Duration::from_millis).min(MAX_SLEEP)
    }
}

struct Worker {
    inner: Arc<Inner>,
    node: NodeHandle,
    /// The view from which `schedule` follows.
    view: Arc<View>,
    schedule: Schedule,
    running: BTreeSet<RecordId>,
    tasks: JoinSet<(RecordId, Result<(), VfsError>)>,
    failures: HashMap<RecordId, u32>,
    /// A storage that hangs must not hold up the others.
    turns: HashMap<Name, Arc<Semaphore>>,
}

impl Worker {
    fn plan(&mut self, id: &RecordId) {
        let record = self.view.operational.file_records.rows().get(id);
        let time = record.map(|record| self.inner.next_step_time(record));
        self.schedule.set(id, time);
    }

    fn follow_view(&mut self) {
        let before = std::mem::replace(&mut self.view, self.node.view());
        let records = self.view.operational.file_records.clone();

        // The times depend on the transfers, and on which names are temporary.
        let is_reconfigured = [Kind::Transfer, Kind::Settings]
            .into_iter()
            .any(|kind| !before.changed(&self.view, kind).is_empty());
        if is_reconfigured {
            records.rows().keys().for_each(|id| self.plan(id));
        }
        for id in before.operational.file_records.changed(&records) {
            self.failures.remove(id);
            self.plan(id);
        }
    }

    fn is_responsible(&self, known: &Known, status: &ClusterStatus) -> bool {
        let owner = known.record.node;
        if owner == status.node {
            return true;
        }

        let is_down = || status.peers.get(&owner).is_none_or(|link| !link.reachable);
        let is_overdue = || self.inner.next_step_time(&known.record) + TAKEOVER_DELAY <= self.inner.clock.now();
        is_leader(status) && (is_down() || is_overdue())
    }

    fn start_due_steps(&mut self) {
        let now = self.inner.clock.now();
        let mut status = None;

        while let Some(id) = self.schedule.pop(now) {
            let Some(known) = self.inner.records.get(&id) else {
                continue;
            };
            if self.running.contains(&id) {
                continue;
            }

            let status = status.get_or_insert_with(|| self.node.status());
            if !self.may_change_storages() || !self.is_responsible(&known, status) {
                self.schedule.set(&id, Some(now + TAKEOVER_INTERVAL));
                continue;
            }

            let turns = self.turns.entry(known.record.place.storage.clone());
            let turns = turns
                .or_insert_with(|| Arc::new(Semaphore::new(CONCURRENT_STEPS)))
                .clone();
            let inner = self.inner.clone();
            self.running.insert(id.clone());
            self.tasks.spawn(async move {
                let _turn = turns.acquire().await;
                let result = inner.step(&id).await;
                (id, result)
            });
        }
    }

    /// A cluster that was restored may be a copy, whose original still uses the storages.
    fn may_change_storages(&self) -> bool {
        self.inner.records.can_commit() && !self.view.operational.may_be_copy()
    }

    fn finish(&mut self, id: RecordId, result: Result<(), VfsError>) {
        self.running.remove(&id);
        let Err(error) = result else {
            self.failures.remove(&id);
            return self.plan(&id);
        };

        let failures = self.failures.entry(id.clone()).or_default();
        *failures += 1;
        let delay = backoff::jittered(FIRST_RETRY_DELAY, MAX_RETRY_DELAY, *failures);
        if *failures == 1
            && let Some(known) = self.inner.records.get(&id)
        {
            tracing::warn!(place = %known.record.place, %error, "failed to finish an upload; trying again");
        }
        self.schedule.set(&id, Some(self.inner.clock.now() + delay));
    }

    /// Returns only if a step has panicked.
    async fn run(mut self) {
        let mut revisions = self.node.revisions();
        loop {
            self.follow_view();
            self.start_due_steps();

            tokio::select! {
                Some(joined) = self.tasks.join_next() => match joined {
                    Ok((id, result)) => {
                        self.follow_view();
                        self.finish(id, result);
                    }
                    Err(_) => return,
                },
                Ok(()) = revisions.changed() => {}
                () = sleep(self.schedule.time_to_next(self.inner.clock.now())) => {}
            }
        }
    }
}

fn is_leader(status: &ClusterStatus) -> bool {
    status.leader == Some(status.node)
}

/// Returns when a restore or recovery has paused the jobs, if they have not been resumed since.
fn reset_time(view: &View) -> Option<UnixMillis> {
    let since = view.operational.pause.as_ref()?.since;
    view.operational.file_records.may_have_lost(since).then_some(since)
}

fn count_stages(records: &FileRecords) -> [(&'static str, f64); 3] {
    let count = |is_counted: fn(&Stage) -> bool| {
        let stages = records.rows().values().map(|record| &record.stage);
        stages.filter(|stage| is_counted(stage)).count() as f64
    };
    [
        ("open", count(|stage| matches!(stage, Stage::Open { .. }))),
        ("handed-over", count(|stage| matches!(stage, Stage::HandedOver { .. }))),
        ("other", count(|stage| stage.unpublished().is_none())),
    ]
}

impl Vfs {
    /// Reports how many uploads have a record. Every node reports the same values.
    pub fn report_records(samples: &mut argosy_events::metrics::Samples, view: &View) {
        for (stage, count) in count_stages(&view.operational.file_records) {
            samples.gauge(
                "argosy_file_records",
                "Uploads that have a record: `open` ones wait for their senders, `handed-over` ones for their publication, and `other` ones are published or about to be removed.",
                &[("stage", stage)],
                count,
            );
        }
    }

    /// Hands over and publishes the uploads that are due, ends their records, and completes interrupted moves. Returns only
    /// after a panic.
    pub async fn follow_records(self, node: NodeHandle) {
        const CLEANUP_INTERVAL: Duration = Duration::from_secs(5);

        let clean_up = async {
            loop {
                sleep(CLEANUP_INTERVAL).await;
                if !node.view().operational.may_be_copy() {
                    self.inner.clone().clean_up_records().await;
                }
            }
        };
        let complete_moves = async {
            loop {
                sleep(CLEANUP_INTERVAL).await;
                if node.view().operational.pause.is_none() {
                    self.inner.complete_moves(&node).await;
                }
            }
        };
        let search = async {
            let mut searched = None;
            loop {
                let reset = reset_time(&node.view());
                if reset.is_some() && reset != searched && self.inner.records.can_commit() && is_leader(&node.status())
                {
                    searched = reset;
                    self.inner.search_for_strays().await;
                }
                sleep(MAX_SLEEP).await;
            }
        };
        let worker = Worker {
            inner: self.inner.clone(),
            node: node.clone(),
            view: Arc::default(),
            schedule: Schedule::default(),
            running: BTreeSet::new(),
            tasks: JoinSet::new(),
            failures: HashMap::new(),
            turns: HashMap::new(),
        };

        tokio::select! {
            () = worker.run() => {}
            () = clean_up => {}
            () = complete_moves => {}
            () = search => {}
        }
    }

    /// Takes every step that is due, whichever node's it is.
    #[cfg(test)]
    pub(crate) async fn follow_records_once(&self) {
        self.inner.clone().clean_up_records().await;
        for id in self.inner.records.applied().rows().keys() {
            let _ = self.inner.step(id).await;
        }
    }
}
