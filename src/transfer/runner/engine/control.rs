//! The status of a run, and the requests of administrators.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use argosy_api::transfers::{
    ActiveFile, FileAction, FilePage, FileState, MAX_ACTIVE_FILES, MAX_FILES, PlannedFile, RecordedFile,
    TransferCommand, TransferError, TransferPlan, TransferReply, TransferReport,
};
use argosy_model::path::VirtualPath;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::TransferRun;
use super::batch::{archive_name, unmet_condition};
use super::config::Config;
use super::ledger::FileKey;
use super::queue::Work;
use crate::endpoint::decode_version;
use crate::select::{NameContext, SourceFile};

pub(super) fn failed(error: impl ToString) -> TransferError {
    TransferError::Failed(error.to_string())
}

fn missing_source(config: &Config) -> String {
    let storage = config.source_storage();
    let path = &config.spec.source.path;
    format!(
        "the source folder {storage}:{path} does not exist, and counts as empty; its path starts at the root of the storage"
    )
}

impl TransferRun {
    /// Returns the current status.
    pub fn report(&self) -> TransferReport {
        let state = self.state.lock();
        let Some(config) = &state.config else {
            return TransferReport {
                busy: true,
                ..TransferReport::default()
            };
        };
        let queue = &state.queue;
        let shown = || queue.active.values().filter_map(|active| active.shown.as_ref());
        let moving = shown().filter(|(_, _, progress)| progress.is_moving.load(Ordering::Relaxed));
        let active = moving
            .take(MAX_ACTIVE_FILES)
            .map(|(path, started_at, progress)| ActiveFile {
                path: path.clone(),
                size: progress.size.load(Ordering::Relaxed),
                copied: progress.copied.load(Ordering::Relaxed),
                started_at: *started_at,
            });
        let held_up = if queue.queued() > 0 {
            queue.hold_reason(config).map(str::to_owned)
        } else {
            None
        };
        TransferReport {
            busy: state.is_scanning || state.wants_run || !queue.active.is_empty(),
            error: queue
                .outages
                .values()
                .next()
                .map(|outage| outage.reason.clone())
                .or(held_up),
            note: state.is_source_missing.then(|| missing_source(config)),
            pending: queue.overflow + queue.queued() + (shown().count() + queue.retries.len()) as u64,
            waiting: state.waiting.count,
            waiting_files: state.waiting.files.clone(),
            ignored: state.ignored.count,
            ignored_files: state.ignored.files.clone(),
            retrying: queue.retries.len() as u64,
            failed: queue.failed,
            in_doubt: queue.in_doubt,
            completed: state.totals.files,
            completed_bytes: state.totals.bytes,
            active: active.collect(),
            next_run: state.next_run,
            last_run: state.last_run.clone(),
        }
    }

    /// Carries out an administrator's request. Changes that have been queued take effect even if the future is dropped.
    pub async fn execute(&self, command: TransferCommand) -> Result<TransferReply, TransferError> {
        let config = self.state.lock().config.clone().ok_or(TransferError::NotRunning)?;
        // The request must see an edit that preceded it.
        if config.revisions != super::config::revisions(&(self.node.views)(), &self.name) {
            return Err(TransferError::NotRunning);
        }
        match command {
            TransferCommand::Run => {
                let mut state = self.state.lock();
                let now = self.node.clock.now();
                state.wants_run = true;
                state.queue.retry_now();
                self.wake_scanner.notify_one();
                self.wake_dispatcher.notify_one();
                Ok(TransferReply::Started(now))
            }
            TransferCommand::DryRun => self.plan(&config).await.map(TransferReply::Plan),
            TransferCommand::List { state, after, limit } => {
                self.list(state, after, limit).await.map(TransferReply::Files)
            }
            TransferCommand::Resend { id, destination } => self
                .resend(&config, &id, destination.as_deref())
                .await
                .map(TransferReply::Resending),
            TransferCommand::Change { action, paths } => {
                self.change(&config, action, paths).await.map(TransferReply::Changed)
            }
        }
    }

    async fn plan(&self, config: &Config) -> Result<TransferPlan, TransferError> {
        let is_known = |file: &SourceFile| {
            let key = FileKey::new(config.source_storage(), &file.path);
            self.state.lock().queue.is_recorded(key, || file.fingerprint())
        };
        let mut scan = config.selector.scan(&is_known).await.map_err(failed)?;
        let delivered = self.state.lock().delivered_members.clone();
        let unmet = unmet_condition(config, scan.files.iter().map(|file| &file.path).chain(&delivered));
        if unmet.is_some() {
            scan.waiting.count += std::mem::take(&mut scan.pending);
            scan.files.clear();
        }
        let archive = config.spec.archive_destination();
        let now = self.node.clock.now();
        let archive = if config.spec.destinations.is_empty() {
            archive
        } else {
            None
        };
        let zip = archive_name(config, now).map_err(failed)?;
        let files = scan.files.iter().take(MAX_FILES).map(|file| {
            let name = zip.as_ref().map_or(file.name(), String::as_bytes);
            let destinations = config.spec.destinations.iter().chain(&archive);
            let targets = destinations
                .filter(|destination| destination.takes(file.name()))
                .map(|destination| {
                    let target = config.target(destination, file, name, NameContext::at(now));
                    target.map_or_else(
                        |fault| fault.message,
                        |path| format!("{}:{path}", destination.storage_name()),
                    )
                });
            PlannedFile {
                path: file.path.clone(),
                size: file.version.size,
                targets: targets.collect(),
            }
        });
        let files = files.collect();
        let mut state = self.state.lock();
        state.is_source_missing = scan.is_source_missing;
        Ok(TransferPlan {
            files,
            held: state.queue.failed + state.queue.in_doubt,
            note: scan
                .problem
                .or_else(|| scan.is_source_missing.then(|| missing_source(config)))
                .or(unmet.map(|unmet| format!("the batch {unmet}"))),
            total: scan.pending,
            waiting: scan.waiting.count,
        })
    }

    async fn list(
        &self,
        wanted: Option<FileState>,
        after: Option<String>,
        limit: usize,
    ) -> Result<FilePage, TransferError> {
        let after = after.as_deref().and_then(FileKey::from_hex);
        let limit = limit.clamp(1, MAX_FILES);
        let select = |state| {
            wanted.map_or(!matches!(state, FileState::Kept | FileState::Skipped), |wanted| {
                wanted == state
            })
        };
        let mut keys = BTreeSet::new();
        for key in self.state.lock().queue.keys(select).filter(|key| Some(*key) > after) {
            if keys.len() <= limit || Some(&key) < keys.last() {
                keys.insert(key);
            }
            if keys.len() > limit + 1 {
                keys.pop_last();
            }
        }
        let next = if keys.len() > limit {
            keys.iter().nth(limit - 1).map(|key| key.to_hex())
        } else {
            None
        };
        let mut files = Vec::new();
        for key in keys.into_iter().take(limit) {
            let Some(row) = self.ledger.file(key).await.map_err(failed)? else {
                continue;
            };
            let queue = &self.state.lock().queue;
            let delay = queue
                .retries
                .get(&key)
                .map(|(at, _)| at.saturating_duration_since(Instant::now()));
            files.push(RecordedFile {
                state: queue.state(key).unwrap_or(row.state()),
                path: row.file.path,
                size: decode_version(&row.record.version).map_or(0, |version| version.size),
                attempts: row.record.attempts,
                retry_at: delay.map(|delay| self.node.clock.now() + delay),
                error: row.record.error,
            });
        }
        files.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(FilePage { files, next })
    }

    async fn change(&self, config: &Config, action: FileAction, paths: Vec<VirtualPath>) -> Result<u64, TransferError> {
        let keys = self.keys_for(config, action, paths)?;
        let mut count = 0;
        for batch in keys.chunks(MAX_FILES) {
            let mut replies = Vec::new();
            for key in batch {
                let (reply, receiver) = oneshot::channel();
                self.push(*key, Work::Change(action, reply));
                replies.push(receiver);
            }
            for reply in replies {
                count += u64::from(reply.await.is_ok());
            }
        }
        // A file that was forgotten, or a newer version that waited for this one, is found by a scan.
        if config.spec.trigger.is_continuous() {
            self.request_scan();
        }
        Ok(count)
    }

    fn keys_for(
        &self,
        config: &Config,
        action: FileAction,
        paths: Vec<VirtualPath>,
    ) -> Result<Vec<FileKey>, TransferError> {
        let view = (self.node.views)();
        let state = self.state.lock();
        if paths.is_empty() {
            return Ok(state.queue.keys(|state| action.applies_to_all(state)).collect());
        }
        // A file that is between two attempts may be in one at this moment.
        let as_waiting = |state| {
            if state == FileState::Active {
                FileState::Retrying
            } else {
                state
            }
        };
        let applies = |key: &FileKey| {
            state
                .queue
                .state(*key)
                .is_some_and(|state| action.applies_to(as_waiting(state)))
        };
        let find = |path: VirtualPath| {
            // The record may be from before an edit of the source.
            let storages = std::iter::once(config.source_storage()).chain(view.storages.keys());
            let key = storages
                .flat_map(|storage| [FileKey::new(storage, &path), FileKey::of_resend(storage, &path)])
                .find(applies);
            key.ok_or(TransferError::UnknownFile(path, action))
        };
        paths.into_iter().map(find).collect()
    }
}
