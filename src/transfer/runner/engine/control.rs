//! The status of a run, and the requests of administrators.

use argosy_api::transfers::{
    FileAction, FilePage, FileState, MAX_FILES, PlannedFile, RecordedFile, TransferCommand, TransferError,
    TransferPlan, TransferReply, TransferReport,
};
use argosy_model::catalog::{Kind, ObjectKey, StoragePath};
use argosy_model::path::VirtualPath;
use tokio::time::Instant;

use super::TransferRun;
use super::batch::{archive_name, unmet_condition};
use super::bulk::Bulk;
use super::config::Config;
use super::ledger::FileKey;
use super::queue::Work;
use super::triggers::Request;
use crate::endpoint::decode_version;
use crate::select::{NameContext, SourceFile};
use crate::wakeups::Topic;

pub(super) fn failed(error: impl ToString) -> TransferError {
    TransferError::Failed(error.to_string())
}

fn missing_source(config: &Config) -> String {
    let storage = config.source_storage();
    let path = &config.spec.source.path;
    format!(
        "the source folder {storage}:{path} does not exist, and counts as empty; its path starts at the root of the \
         storage"
    )
}

impl TransferRun {
    /// Returns the current status.
    pub fn report(&self) -> TransferReport {
        let Some(config) = self.config.lock().clone() else {
            return TransferReport {
                busy: true,
                ..TransferReport::default()
            };
        };

        // Read the requests, the scans and the queue in the order in which a file passes through them, so that the
        // report does not miss a file on its way.
        let wants_run = self.requests.contains(Request::Run);
        let mut scans = self.status.scans();
        scans.waiting.extend(config.selector.awaited_files());
        let files = self.queue.report(&config);
        let totals = self.status.totals();

        TransferReport {
            busy: wants_run || scans.is_scanning || files.busy,
            note: scans.is_source_missing.then(|| missing_source(&config)),
            waiting: scans.waiting.count,
            waiting_files: scans.waiting.files,
            ignored: scans.ignored.count,
            ignored_files: scans.ignored.files,
            completed: totals.files,
            completed_bytes: totals.bytes,
            next_run: scans.next_run,
            last_run: scans.last_run,
            ..files
        }
    }

    /// Carries out an administrator's request. Changes that have been queued take effect even if the future is dropped.
    pub async fn execute(&self, command: TransferCommand) -> Result<TransferReply, TransferError> {
        let config = self.config.lock().clone().ok_or(TransferError::NotRunning)?;
        // Refuse the request while the configuration is outdated, because a request must see an edit that preceded it.
        if config.revisions != super::config::revisions(&(self.node.views)(), &self.name) {
            self.node.wakeups.wake(Topic::object(Kind::Transfer, &self.name));
            return Err(TransferError::NotRunning);
        }

        match command {
            TransferCommand::Run => {
                let now = self.node.clock.now();
                for endpoint in config.endpoints.values() {
                    endpoint.end_backoff();
                }
                self.requests.add(Request::Run);
                self.queue.retry_now();
                Ok(TransferReply::Started(now))
            }
            TransferCommand::Continue => {
                for endpoint in config.endpoints.values() {
                    endpoint.end_backoff();
                }
                self.queue.retry_now();

                // A scan outside its schedule would take new files.
                if config.spec.trigger.is_continuous() {
                    self.request_scan();
                }
                Ok(TransferReply::Started(self.node.clock.now()))
            }
            TransferCommand::DryRun => self.plan(&config).await.map(TransferReply::Plan),
            TransferCommand::List { state, after, limit } => {
                self.list(state, after, limit).await.map(TransferReply::Files)
            }
            TransferCommand::Resend { id, destination, actor } => self
                .resend(&config, &id, destination.as_deref(), actor)
                .await
                .map(TransferReply::Resending),
            TransferCommand::Change { action, paths, actor } => {
                let mut bulk = Bulk::default();
                for key in self.keys_for(&config, action, paths)? {
                    bulk.add(key, |reply| Work::Change(action, actor.clone(), reply));
                }
                self.run_bulk(&config, bulk).await
            }
            TransferCommand::Release(request) => {
                let bulk = self.plan_release(&config, &request).await?;
                self.run_bulk(&config, bulk).await
            }
        }
    }

    async fn plan(&self, config: &Config) -> Result<TransferPlan, TransferError> {
        let is_known = |file: &SourceFile| {
            let key = FileKey::new(config.source_storage(), &file.path);
            self.queue.is_recorded(key, file) || self.former_spelling(config, file).is_some()
        };
        let mut scan = config.selector.scan(&is_known).await.map_err(failed)?;

        let delivered = self.batches.delivered();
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
                    if !destination.has_fixed_place() {
                        return destination.label();
                    }
                    let target = config.target(destination, file, name, NameContext::at(now));
                    target.map_or_else(
                        |fault| fault.to_string(),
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

        self.status.set_source_missing(scan.is_source_missing);
        Ok(TransferPlan {
            files,
            held: self.queue.load().held,
            note: scan
                .problem
                .or_else(|| scan.is_source_missing.then(|| missing_source(config)))
                .or(unmet.map(|unmet| format!("the batch {unmet}"))),
            total: scan.pending,
            waiting: scan.waiting.count,
        })
    }

    /// Returns a test for the files in other tenants. Their records may be from before the transfer, or the folder,
    /// changed its tenant.
    pub(super) fn hidden_locations(&self) -> impl Fn(&StoragePath) -> bool + Send + use<> {
        let view = (self.node.views)();
        let tenant = view.tenant_of(&ObjectKey::new(Kind::Transfer, &self.name));
        let visible = tenant.map(|tenant| view.for_tenants(&[tenant].into()));

        move |location: &StoragePath| {
            let own = visible.as_ref();
            own.is_some_and(|own| !own.is_in_tenant(location) && view.is_in_tenant(location))
        }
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

        let keys = self.queue.keys(select, after, limit + 1);
        let next = if keys.len() > limit {
            keys.get(limit - 1).map(|key| key.to_hex())
        } else {
            None
        };

        let is_hidden = self.hidden_locations();
        let mut files = Vec::new();
        for key in keys.into_iter().take(limit) {
            let Some(row) = self.ledger.file(key).await.map_err(failed)? else {
                continue;
            };

            if is_hidden(&StoragePath::new(&row.file.storage, &row.file.path)) {
                continue;
            }

            let queue = &self.queue;
            let delay = queue
                .retry_at(key)
                .map(|at| at.saturating_duration_since(Instant::now()));
            files.push(RecordedFile {
                state: queue.state(key).unwrap_or(row.state()),
                held: row.held(),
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

    pub(super) fn keys_for(
        &self,
        config: &Config,
        action: FileAction,
        paths: Vec<VirtualPath>,
    ) -> Result<Vec<FileKey>, TransferError> {
        let view = (self.node.views)();
        if paths.is_empty() {
            return Ok(self.queue.keys(|state| action.applies_to_all(state), None, usize::MAX));
        }

        // Treat an active file as retrying, because a file that is being retried may be in an attempt at this moment.
        let as_waiting = |state| {
            if state == FileState::Active {
                FileState::Retrying
            } else {
                state
            }
        };

        let applies = |key: &FileKey| {
            self.queue
                .state(*key)
                .is_some_and(|state| action.applies_to(as_waiting(state)))
        };

        let find = |path: VirtualPath| {
            // Look for the path on every storage, because its record may be from before an edit of the source.
            let storages = std::iter::once(config.source_storage()).chain(view.storages.keys());
            let key = storages
                .flat_map(|storage| [FileKey::new(storage, &path), FileKey::of_resend(storage, &path)])
                .find(applies);
            key.ok_or(TransferError::UnknownFile(path, action))
        };

        paths.into_iter().map(find).collect()
    }
}
