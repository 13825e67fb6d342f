//! Searches and follows the events of all journals on this node.
//!
//! The index is a SQLite database that is derived from the journals, and can be rebuilt from them at any time.

mod database;
mod follow;
pub(crate) mod limits;
mod query;
pub(crate) mod terms;
#[cfg(test)]
pub(crate) mod tests;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use argosy_events::filter::Filter;
use argosy_events::metrics::{Counter, Metrics};
use argosy_events::party::SharedLimit;
use argosy_events::prose::format_time;
use argosy_events::{JournalExtent, JournalStore};
use argosy_model::clock::UnixMillis;
use argosy_util::error::explained;
use argosy_util::task::blocking;
use parking_lot::Mutex;
use rusqlite::{Connection, OpenFlags};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::timeout;

pub use self::database::IndexError;
pub(crate) use self::database::{COUNTER_BITS, keys_at};
use self::database::{Positions, Writer};
pub use self::follow::{FollowCursor, Follower};
pub use self::query::{Cursor, Page, Search};
use crate::{CompletenessSource, MissingEvents};

const FILE_NAME: &str = "index.sqlite";

type Query = Box<dyn FnOnce(&Connection) -> Result<(), IndexError> + Send>;

/// A failure to search or follow the audit log.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The node is already serving this many searches, or this many followers.
    #[error("this node has reached its limit of {0} concurrent requests of this kind")]
    #[hint("retry later, or use another node")]
    Busy(usize),
    /// The search found no position to continue from in time.
    #[error("the search took longer than {:?}", limits::SEARCH_TIMEOUT)]
    #[hint("choose a shorter period")]
    TimedOut,
    /// The index has not been opened yet, is about to be rebuilt, or has not been rebuilt as far as the query needs.
    #[error("the audit index of this node is not available yet")]
    #[hint("retry later, or use another node")]
    NotReady,
    /// The index or a journal could not be read.
    #[error("{0}")]
    #[hint("use another node")]
    Index(#[from] IndexError),
}

/// The search index of a node. It is updated only while [`run`](Self::run) runs.
pub struct AuditIndex {
    path: PathBuf,
    store: JournalStore,
    completeness: CompletenessSource,
    writer: Mutex<Option<Writer>>,
    /// The connection for lookups, which must not wait for searches.
    lookups: Arc<tokio::sync::Mutex<Option<Connection>>>,
    /// `None` while there is no database to search.
    positions: watch::Sender<Option<Positions>>,
    needs_rebuild: AtomicBool,
    /// Set from the start of a postponement until the index has caught up.
    is_postponed: AtomicBool,
    /// Set once the index has had all events that the journals had at some time.
    is_built: AtomicBool,
    /// Increases after each change.
    version: AtomicU64,
    /// Makes the writer skip its delay.
    urgent: Notify,
    searches: SharedLimit,
    followers: SharedLimit,
    failures: Counter,
    rebuilds: Counter,
}

impl AuditIndex {
    /// Returns the journals from which the index is made.
    pub fn journal_store(&self) -> JournalStore {
        self.store.clone()
    }

    /// Creates the index of `store` in the folder `dir`, without accessing any file, and registers its metrics.
    pub fn new(dir: &Path, store: JournalStore, completeness: CompletenessSource, metrics: &Metrics) -> Arc<Self> {
        let positions = watch::Sender::new(None);

        let scraped_store = store.clone();
        let scraped_positions = positions.subscribe();
        metrics.on_scrape("audit_index", move |samples| {
            let lag = total_lag(&scraped_store.journals(), scraped_positions.borrow().as_ref());
            samples.gauge(
                "argosy_audit_index_lag_events",
                "Events in the journals on this node that are not searchable yet.",
                &[],
                lag as f64,
            );
        });

        Arc::new(Self {
            path: dir.join(FILE_NAME),
            store,
            completeness,
            writer: Mutex::default(),
            lookups: Arc::default(),
            positions,
            needs_rebuild: AtomicBool::new(false),
            is_postponed: AtomicBool::new(false),
            is_built: AtomicBool::new(false),
            version: AtomicU64::new(0),
            urgent: Notify::new(),
            searches: SharedLimit::new(limits::MAX_SEARCHES, limits::MAX_SEARCHES_PER_PARTY),
            followers: SharedLimit::new(limits::MAX_FOLLOWERS, limits::MAX_FOLLOWERS_PER_PARTY),
            failures: metrics.counter(
                "argosy_audit_index_failures_total",
                "Failures to update or read the search index.",
            ),
            rebuilds: metrics.counter(
                "argosy_audit_index_rebuilds_total",
                "Times that the search index was found unusable and was rebuilt.",
            ),
        })
    }

    /// Keeps the index up to date. Cancel safe.
    ///
    /// # Errors
    /// Returns a failure that rebuilding does not repair, such as a full disk. The next call continues.
    pub async fn run(self: Arc<Self>) -> Result<Infallible, IndexError> {
        let mut changes = self.store.subscribe();
        loop {
            changes.mark_unchanged();
            match self.update().await.inspect_err(|error| self.note_failure(error)) {
                Ok(true) => {}
                Ok(false) => {
                    self.is_postponed.store(false, Ordering::SeqCst);
                    let collect = async {
                        let _ = timeout(limits::EXPIRY_INTERVAL, changes.changed()).await;
                        let _ = timeout(limits::MAX_POSTPONEMENT, self.wait_for_pause()).await;
                    };
                    tokio::select! {
                        () = collect => {}
                        () = self.urgent.notified() => {}
                    }
                }
                Err(IndexError::Unusable(_)) => tokio::time::sleep(limits::INDEX_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Lets records accumulate until none has arrived for one interval. A transaction writes the last pages of every table
    /// again, so a large one costs much less for each record.
    async fn wait_for_pause(&self) {
        let count_waiting = || total_lag(&self.store.journals(), self.positions.borrow().as_ref());

        let mut before = count_waiting();
        loop {
            tokio::time::sleep(limits::INDEX_INTERVAL).await;
            let waiting = count_waiting();
            if waiting <= before || waiting >= limits::MAX_POSTPONED_RECORDS {
                return;
            }
            self.is_postponed.store(true, Ordering::SeqCst);
            before = waiting;
        }
    }

    /// Returns a number that increases after each change. A result is current if this was read before the query.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    /// Returns a number that changes when events have been indexed. A result is current if this was read before the query.
    pub fn progress(&self) -> u64 {
        let positions = self.positions.borrow();
        let positions = positions.iter().flat_map(Positions::values);
        positions.map(|position| position.sequence).fold(0, u64::wrapping_add)
    }

    /// Does one batch of work, and returns whether there is more.
    async fn update(self: &Arc<Self>) -> Result<bool, IndexError> {
        if self.needs_rebuild.load(Ordering::SeqCst) {
            // The files must not be replaced under an open connection.
            let searches = self.searches.acquire_all().await;
            let index = self.clone();
            blocking(move || {
                let _searches = searches;
                index.is_built.store(false, Ordering::SeqCst);
                index.positions.send_replace(None);
                *index.writer.lock() = None;
                *index.lookups.blocking_lock() = None;
                database::delete(&index.path)?;
                index.needs_rebuild.store(false, Ordering::SeqCst);
                index.rebuilds.add(1);
                Ok::<_, IndexError>(())
            })
            .await??;
        }

        let index = self.clone();
        blocking(move || {
            let mut slot = index.writer.lock();
            let writer = match &mut *slot {
                Some(writer) => writer,
                empty => empty.insert(Writer::open(&index.path)?),
            };

            // What has been indexed remains searchable even if nothing can be added.
            let journals = index.store.journals();
            let result = writer.step(&index.store);
            index.version.fetch_add(1, Ordering::SeqCst);

            let positions = writer.positions()?;
            if total_lag(&journals, Some(&positions)) == 0 {
                index.is_built.store(true, Ordering::SeqCst);
            }
            index.positions.send_replace(Some(positions));
            result
        })
        .await?
    }

    fn note_failure(&self, error: &IndexError) {
        self.failures.add(1);
        if matches!(error, IndexError::Unusable(_)) && !self.needs_rebuild.swap(true, Ordering::SeqCst) {
            tracing::warn!(%error, "rebuilding the audit index from the journals");
            self.urgent.notify_one();
        }
    }

    /// Returns one page of events. Works without a quorum.
    pub async fn search(self: &Arc<Self>, search: Search) -> Result<Page, SearchError> {
        let mut missing = self.missing(&search.filter).await;

        let journals = self.store.journals();
        for node in search.filter.keywords.get("node").into_iter().flatten() {
            let has_journal = journals.iter().any(|journal| journal.id.node() == node.as_str());
            if !has_journal && missing.iter().all(|missing| missing.node != *node) {
                missing.push(MissingEvents {
                    node: node.clone(),
                    since: None,
                    reason: "the audit log has no node with that name; check the spelling".to_owned(),
                });
            }
        }
        missing.retain(|missing| concerns(&search.filter, missing));

        let index = self.clone();
        self.read_now(move |db| {
            let page = search.run(db, &index.store, Instant::now() + limits::PAGE_TIME)?;
            let expired_until = index.path.parent().and_then(crate::expired_until);
            Ok(Page {
                missing,
                expired_until,
                ..page
            })
        })
        .await
    }

    /// Waits briefly for the index to catch up, and returns the nodes whose events in the period of `filter` may be missing.
    pub async fn missing(&self, filter: &Filter) -> Vec<MissingEvents> {
        let mut missing = (self.completeness)();
        missing.extend(self.wait_until_indexed().await);
        missing.extend(self.backlogs_since(filter.since.unwrap_or(UnixMillis(0))));
        missing.retain(|missing| concerns(filter, missing));
        missing
    }

    /// Returns the journals of which a rebuild has yet to index older events that may be from `since` or later.
    fn backlogs_since(&self, since: UnixMillis) -> Vec<MissingEvents> {
        let journals = self.store.journals();
        let positions = self.positions.borrow();

        let describe = |journal: &JournalExtent| {
            let count = backlog(journal, positions.as_ref(), since);
            if count == 0 {
                return None;
            }

            let until = positions.as_ref()?.get(journal.id.as_str())?.backlog_until;
            let until = until
                .map(|time| format!(" up to {}", format_time(time)))
                .unwrap_or_default();
            Some(MissingEvents {
                node: journal.id.node().to_owned(),
                since: None,
                reason: format!("{count} older events{until} have not been indexed yet"),
            })
        };
        journals.iter().filter_map(describe).collect()
    }

    /// Returns the time from which no event waits for a rebuild. A rebuild can start and advance during a query, so the
    /// absence of a row means something only according to the values from both before and after it.
    pub(crate) fn complete_since(&self) -> UnixMillis {
        let journals = self.store.journals();
        let positions = self.positions.borrow();
        let Some(positions) = positions.as_ref() else {
            return UnixMillis(i64::MAX);
        };

        let mut since = i64::MIN;
        for journal in &journals {
            if let Some(position) = positions.get(journal.id.as_str())
                && position.backlog(journal) > 0
            {
                since = since.max(position.backlog_until.map_or(i64::MAX, |until| until.0 + 1));
            }
        }
        UnixMillis(since)
    }

    /// Refuses a query that cannot report a gap, until a rebuild has indexed the events from `since` on.
    pub(crate) fn check_rebuilt_since(&self, since: UnixMillis) -> Result<(), SearchError> {
        if self.complete_since() <= since {
            Ok(())
        } else {
            Err(SearchError::NotReady)
        }
    }

    /// Waits until everything that is in the journals now is indexed. That takes as long as a rebuild, if there is one.
    pub async fn catch_up(&self) {
        self.catch_up_since(UnixMillis(0)).await;
    }

    /// Like [`catch_up`](Self::catch_up), but does not wait for a rebuild to index the events before `since`.
    pub async fn catch_up_since(&self, since: UnixMillis) {
        let journals = self.store.journals();
        let is_indexed = |positions: &Option<Positions>| {
            let is_done = |journal: &JournalExtent| {
                let remaining = lag(journal, positions.as_ref()) + backlog(journal, positions.as_ref(), since);
                remaining == 0 || self.store.extent(&journal.id).is_none()
            };
            positions.is_some() && journals.iter().all(is_done)
        };
        let mut positions = self.positions.subscribe();
        // A postponement can also start during the wait.
        loop {
            if self.is_postponed.load(Ordering::SeqCst) {
                self.urgent.notify_one();
            }
            let indexed = timeout(limits::INDEX_INTERVAL, positions.wait_for(is_indexed));
            if indexed.await.is_ok() {
                return;
            }
        }
    }

    /// Runs a short query, or gives up soon.
    pub(crate) async fn look_up<T: Send + 'static>(
        self: &Arc<Self>,
        query: impl FnOnce(&Connection) -> Result<T, IndexError> + Send + 'static,
    ) -> Option<T> {
        let index = self.clone();
        let task = async {
            let mut slot = self.lookups.clone().lock_owned().await;
            blocking(move || {
                if slot.is_none() && index.positions.borrow().is_some() {
                    *slot = Connection::open_with_flags(&index.path, OpenFlags::SQLITE_OPEN_READ_ONLY).ok();
                }
                query(slot.as_ref()?)
                    .inspect_err(|error| index.note_failure(error))
                    .ok()
            })
            .await
        };
        timeout(limits::LOOKUP_TIMEOUT, task).await.ok()?.ok()?
    }

    /// Runs `query` on one state of the index, within the limits on searches.
    pub(crate) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        query: impl FnOnce(&Connection) -> Result<T, IndexError> + Send + 'static,
    ) -> Result<T, SearchError> {
        if self.is_postponed.load(Ordering::SeqCst) {
            self.wait_until_indexed().await;
        }
        self.read_now(query).await
    }

    /// Like [`read`](Self::read), for a query that is repeated all the time and must not end a postponement. It is refused
    /// while the index is being built, which would show the state of an earlier time.
    pub(crate) async fn read_built<T: Send + 'static>(
        self: &Arc<Self>,
        query: impl FnOnce(&Connection) -> Result<T, IndexError> + Send + 'static,
    ) -> Result<T, SearchError> {
        if !self.is_built.load(Ordering::SeqCst) {
            return Err(SearchError::NotReady);
        }
        self.read_now(query).await
    }

    /// Like [`read`](Self::read), for a caller that has waited for the index itself.
    pub(crate) async fn read_now<T: Send + 'static>(
        self: &Arc<Self>,
        query: impl FnOnce(&Connection) -> Result<T, IndexError> + Send + 'static,
    ) -> Result<T, SearchError> {
        let (sender, receiver) = oneshot::channel();
        self.run_query(Box::new(move |db| query(db).map(|value| drop(sender.send(value)))))
            .await?;
        receiver.await.map_err(|_| SearchError::NotReady)
    }

    async fn run_query(self: &Arc<Self>, query: Query) -> Result<(), SearchError> {
        let Ok(permit) = timeout(limits::QUEUE_TIMEOUT, self.searches.acquire()).await else {
            return Err(SearchError::Busy(self.searches.available_to_caller()));
        };
        if self.needs_rebuild.load(Ordering::SeqCst) || self.positions.borrow().is_none() {
            return Err(SearchError::NotReady);
        }

        let index = self.clone();
        let (send_interrupt, mut interrupt) = oneshot::channel();
        let task = blocking(move || {
            let _permit = permit;
            database::check_exists(&index.path)?;
            let db = Connection::open_with_flags(&index.path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
            let _ = send_interrupt.send(db.get_interrupt_handle());
            query(&*db.unchecked_transaction()?)
        });

        let Ok(result) = timeout(limits::SEARCH_TIMEOUT, task).await else {
            if let Ok(handle) = interrupt.try_recv() {
                handle.interrupt();
            }
            return Err(SearchError::TimedOut);
        };

        let result = result.map_err(IndexError::from).flatten();
        Ok(result.inspect_err(|error| self.note_failure(error))?)
    }

    /// Waits briefly for the latest events, and refuses a query that cannot report their absence.
    pub(crate) async fn check_caught_up(&self) -> Result<(), SearchError> {
        if self.wait_until_indexed().await.is_empty() {
            Ok(())
        } else {
            Err(SearchError::NotReady)
        }
    }

    /// Waits briefly until the latest events in the journals are indexed, and returns those that are not.
    pub(crate) async fn wait_until_indexed(&self) -> Vec<MissingEvents> {
        let journals = self.store.journals();
        let is_indexed = |positions: &Option<Positions>| {
            positions.is_some() && journals.iter().all(|journal| lag(journal, positions.as_ref()) == 0)
        };
        let mut positions = self.positions.subscribe();
        if !is_indexed(&positions.borrow()) {
            self.urgent.notify_one();
            let _ = timeout(limits::CATCH_UP_TIMEOUT, positions.wait_for(is_indexed)).await;
        }
        let positions = positions.borrow();
        let describe = |journal: &JournalExtent| {
            let position = positions
                .as_ref()
                .and_then(|positions| positions.get(journal.id.as_str()));
            let lag = lag(journal, positions.as_ref());
            (lag > 0).then(|| MissingEvents {
                node: journal.id.node().to_owned(),
                since: position.and_then(|position| position.time),
                reason: format!("{lag} events have not been indexed yet"),
            })
        };
        journals.iter().filter_map(describe).collect()
    }

    /// Starts to follow the journals: at `after`, or else at the filter's `since`, or else at their current ends.
    pub async fn follow(&self, filter: Filter, after: Option<FollowCursor>) -> Result<Follower, SearchError> {
        let permit = self.followers.try_acquire();
        let permit = permit.ok_or_else(|| SearchError::Busy(self.followers.available_to_caller()))?;
        Follower::start(self.store.clone(), self.completeness.clone(), filter, after, permit).await
    }
}

/// Returns whether `filter` could match one of the missing events.
fn concerns(filter: &Filter, missing: &MissingEvents) -> bool {
    filter.accepts("node", Some(&missing.node)) && filter.until.is_none_or(|until| missing.since < Some(until))
}

fn total_lag(journals: &[JournalExtent], positions: Option<&Positions>) -> u64 {
    let remaining = |journal: &JournalExtent| lag(journal, positions) + backlog(journal, positions, UnixMillis(0));
    journals.iter().map(remaining).sum()
}

/// Returns the number of older events of `journal` that a rebuild has yet to index, or 0 if all precede `since`.
fn backlog(journal: &JournalExtent, positions: Option<&Positions>, since: UnixMillis) -> u64 {
    match positions.and_then(|positions| positions.get(journal.id.as_str())) {
        Some(position) if position.backlog_until.is_none_or(|until| since <= until) => position.backlog(journal),
        _ => 0,
    }
}

/// Returns the number of new events of `journal` that have not been indexed.
fn lag(journal: &JournalExtent, positions: Option<&Positions>) -> u64 {
    let position = positions.and_then(|positions| positions.get(journal.id.as_str()));
    let indexed = position.map_or(0, |position| position.sequence);
    journal
        .head
        .sequence
        .saturating_sub(indexed.max(journal.first.saturating_sub(1)))
}
