//! Wakes the transfers and expected files of a node when something changes that they depend on.
//!
//! An idle run follows neither the log nor the clock. It subscribes to [`Topic`]s, and one worker compares consecutive
//! views and times for all runs. So a change costs only as much as the runs that it concerns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::{Kind, ObjectKey, StoragePath, View, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// Interval at which the worker looks at the clock, which may have been set.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);
const MILLIS_PER_QUARTER_HOUR: i64 = 15 * 60 * 1000;

/// Something that a run can wait for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    /// The object has changed. So may the owner of one of a transfer's folders, or the suspension of an expected file.
    Object(ObjectKey),
    /// The cluster's settings have changed.
    Settings,
    /// A partner has another identifier.
    Identifiers,
    /// A file has appeared below this folder, or has left.
    Folder(StoragePath),
    /// The cluster clock has reached this time.
    Time(UnixMillis),
    /// The cluster clock is in another quarter of an hour. Only then does an hour start in some time zone.
    QuarterHour,
}

impl Topic {
    pub(crate) fn object(kind: Kind, name: &Name) -> Self {
        Self::Object(ObjectKey::new(kind, name))
    }
}

/// The subscriptions of the runs on one node.
pub struct Wakeups {
    views: ViewSource,
    clock: Clock,
    /// Locked before `subscribers`.
    seen: Mutex<Seen>,
    /// By topic and ID of the subscription.
    subscribers: Mutex<BTreeMap<(Topic, u64), Arc<Notify>>>,
    next_id: AtomicU64,
}

/// The state up to which the subscribers have been woken.
struct Seen {
    view: Arc<View>,
    quarter_hour: i64,
}

/// Receives the changes of some topics until it is dropped.
pub(crate) struct Subscription<'a> {
    wakeups: &'a Wakeups,
    id: u64,
    topics: Vec<Topic>,
    signal: Arc<Notify>,
}

impl Subscription<'_> {
    /// Waits for a change since the previous call, or since the start of the subscription. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.signal.notified().await;
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut subscribers = self.wakeups.subscribers.lock();
        for topic in self.topics.drain(..) {
            subscribers.remove(&(topic, self.id));
        }
    }
}

impl Wakeups {
    /// Creates the subscriptions of a node. They are served while [`run`](Self::run) runs.
    pub fn new(views: ViewSource, clock: Clock) -> Arc<Self> {
        let seen = Seen {
            view: views(),
            quarter_hour: clock.now().0 / MILLIS_PER_QUARTER_HOUR,
        };

        Arc::new(Self {
            views,
            clock,
            seen: Mutex::new(seen),
            subscribers: Mutex::default(),
            next_id: AtomicU64::new(0),
        })
    }

    /// Follows the view, whose changes `revisions` signals, and the clock.
    pub async fn run(self: Arc<Self>, mut revisions: watch::Receiver<u64>) {
        loop {
            self.catch_up();
            tokio::select! {
                Ok(()) = revisions.changed() => {}
                () = tokio::time::sleep(CLOCK_INTERVAL) => {}
            }
        }
    }

    /// Reports that a file has appeared at `location`, or has left it.
    pub fn note_movement(&self, location: &StoragePath) {
        for folder in std::iter::successors(location.path.parent(), VirtualPath::parent) {
            self.wake(Topic::Folder(StoragePath::new(&location.storage, &folder)));
        }
    }

    /// Wakes the subscribers of everything that has changed so far.
    pub(crate) fn catch_up(&self) {
        self.advance(&mut self.seen.lock());
    }

    fn advance(&self, seen: &mut Seen) {
        let before = std::mem::replace(&mut seen.view, (self.views)());
        let has_subscribers = !self.subscribers.lock().is_empty();
        if has_subscribers && !Arc::ptr_eq(&before, &seen.view) {
            for topic in changed_topics(&before, &seen.view) {
                self.wake(topic);
            }
        }

        let now = self.clock.now();
        self.wake_range(Topic::Time(UnixMillis(i64::MIN)), Topic::Time(now));

        let quarter_hour = now.0 / MILLIS_PER_QUARTER_HOUR;
        if std::mem::replace(&mut seen.quarter_hour, quarter_hour) != quarter_hour {
            self.wake(Topic::QuarterHour);
        }
    }

    pub(crate) fn wake(&self, topic: Topic) {
        self.wake_range(topic.clone(), topic);
    }

    fn wake_range(&self, first: Topic, last: Topic) {
        let subscribers = self.subscribers.lock();
        for (_, signal) in subscribers.range((first, 0)..=(last, u64::MAX)) {
            signal.notify_one();
        }
    }

    /// Subscribes to `topics`. Use [`Self::wait_while`] for those of the view, so that no change is missed.
    pub(crate) fn subscribe(&self, topics: Vec<Topic>) -> Subscription<'_> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let signal = Arc::new(Notify::new());

        let entries = topics.iter().map(|topic| ((topic.clone(), id), signal.clone()));
        self.subscribers.lock().extend(entries);

        Subscription {
            wakeups: self,
            id,
            topics,
            signal,
        }
    }

    /// Waits until `check` returns `None`. Otherwise it returns the topics on which its result depends. Cancel safe.
    pub(crate) async fn wait_while(&self, mut check: impl FnMut(&Arc<View>) -> Option<Vec<Topic>>) {
        loop {
            // The next comparison starts from the view that was checked, so it also finds a change that is undone.
            let subscription = {
                let mut seen = self.seen.lock();
                self.advance(&mut seen);
                let Some(topics) = check(&seen.view) else { return };
                self.subscribe(topics)
            };
            subscription.changed().await;
        }
    }

    /// Waits until the cluster clock reaches `time`, or forever. Cancel safe.
    pub(crate) async fn sleep_until(&self, time: Option<UnixMillis>) {
        let Some(time) = time else {
            return std::future::pending().await;
        };

        while let Ok(remaining @ 1..) = u64::try_from(time.0.saturating_sub(self.clock.now().0)) {
            let subscription = self.subscribe(vec![Topic::Time(time)]);
            let _ = tokio::time::timeout(Duration::from_millis(remaining), subscription.changed()).await;
        }
    }
}

/// The folders that an object assigns to a partner or a tenant.
#[derive(PartialEq)]
struct Claim {
    partner: Option<Name>,
    folders: Vec<StoragePath>,
}

impl Claim {
    fn of(view: &View, kind: Kind, name: &Name) -> Self {
        let objects = view.objects(kind);
        let partner = objects.partner(name.as_str());
        let used = || Vec::from_iter(objects.folders(name.as_str()).into_iter().map(|used| used.folder));

        let folders = match kind {
            Kind::Storage => vec![StoragePath::new(name, &VirtualPath::root())],
            Kind::Partner | Kind::Tenant => used(),
            Kind::Account if partner.is_some() => used(),
            _ => Vec::new(),
        };
        Self { partner, folders }
    }

    /// Adds the transfers that read or write in the folders.
    fn add_transfers(&self, view: &View, topics: &mut BTreeSet<Topic>) {
        for folder in &self.folders {
            let users = view.folder_users(folder, Relation::WITHIN, &[Role::Source, Role::Destination]);
            topics.extend(users.map(|user| Topic::Object(user.key)));
        }
    }
}

fn changed_topics(before: &View, after: &View) -> BTreeSet<Topic> {
    let mut topics = BTreeSet::new();
    for name in before.changed_suspensions(after, Kind::ExpectedFile) {
        topics.insert(Topic::object(Kind::ExpectedFile, &name));
    }

    for kind in Kind::ALL {
        for (name, _) in before.changed(after, kind) {
            topics.insert(match kind {
                Kind::Settings => Topic::Settings,
                _ => Topic::object(kind, &name),
            });

            let [old, new] = [before, after].map(|view| Some(&view.partners.get(&name)?.spec.identifiers));
            if kind == Kind::Partner && old != new && new.is_some_and(|new| !new.is_empty()) {
                topics.insert(Topic::Identifiers);
            }

            // A transfer does not name the owners of its folders. The root of a storage can move under the same name.
            let old = Claim::of(before, kind, &name);
            let new = Claim::of(after, kind, &name);
            if old != new || kind == Kind::Storage {
                old.add_transfers(before, &mut topics);
                new.add_transfers(after, &mut topics);
            }
        }
    }

    topics
}

/// Returns `work` with a counter of its polls.
#[cfg(test)]
pub(crate) fn count_polls<F: Future>(work: F) -> (impl Future<Output = F::Output>, Arc<AtomicU64>) {
    let polls = Arc::new(AtomicU64::new(0));
    let counter = polls.clone();

    let mut work = Box::pin(work);
    let counted = std::future::poll_fn(move |context| {
        counter.fetch_add(1, Ordering::Relaxed);
        work.as_mut().poll(context)
    });
    (counted, polls)
}
