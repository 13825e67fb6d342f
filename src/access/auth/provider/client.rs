//! This node's clients for the providers, with the limits that apply to every call.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_model::catalog::{IdentityProvider, Object, ProviderSource, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{Instant, timeout};

use super::{
    DirectoryEntry, ExternalIdentity, LoginAttempt, PendingSignOn, Provider, ProviderError, ProviderFuture,
    ProviderMonitor, Trace,
};
use crate::bounded_map::BoundedMap;
use crate::limits::{
    MAX_CACHED_ANSWERS, MAX_PENDING_PUSHES, MAX_PROVIDER_CALLS, MAX_SLOW_FAILURES, PROVIDER_RETRY_DELAY,
    PROVIDER_TIMEOUT_GRACE, PUSH_TIMEOUT, SLOW_FAILURE,
};

/// The name that is looked up to test a directory. It need not exist.
const PROBE_USERNAME: &str = "argosy-probe";

/// Builds a [`Provider`] from its spec.
pub type ProviderFactory =
    Arc<dyn Fn(Arc<Object<IdentityProvider>>) -> ProviderFuture<'static, Arc<dyn Provider>> + Send + Sync>;

/// The clients of one node. Each is built on first use, and again after its spec has changed.
pub struct Providers {
    factory: ProviderFactory,
    monitor: Arc<ProviderMonitor>,
    clients: Mutex<HashMap<Name, Arc<ProviderClient>>>,
}

impl Providers {
    /// Creates an empty set of clients.
    pub fn new(factory: ProviderFactory, monitor: Arc<ProviderMonitor>) -> Self {
        Self {
            factory,
            monitor,
            clients: Mutex::default(),
        }
    }

    /// Returns the shared client for `provider`.
    pub(crate) fn client(&self, provider: &Arc<Object<IdentityProvider>>) -> Arc<ProviderClient> {
        let mut clients = self.clients.lock();
        match clients.get(&provider.name) {
            Some(client) if client.object.revision >= provider.revision => client.clone(),
            _ => {
                let client = Arc::new(ProviderClient {
                    monitor: Some(self.monitor.clone()),
                    ..self.new_client(provider)
                });
                clients.insert(provider.name.clone(), client.clone());
                client
            }
        }
    }

    /// Returns a client that has its own connections and does not affect the provider's health.
    pub(crate) fn new_client(&self, provider: &Arc<Object<IdentityProvider>>) -> ProviderClient {
        ProviderClient {
            object: provider.clone(),
            factory: self.factory.clone(),
            monitor: None,
            provider: OnceCell::new(),
            // The clients of gateways can take half of them.
            permits: Semaphore::new(
                provider
                    .spec
                    .radius()
                    .map_or(MAX_PROVIDER_CALLS, |_| 2 * MAX_PENDING_PUSHES),
            ),
            state: Mutex::new(CallState {
                slow_failures: 0,
                retry_at: Instant::now(),
                latency: Duration::ZERO,
            }),
            can_look_up: AtomicBool::new(matches!(provider.spec.source, ProviderSource::Ldap(_))),
            answers: Mutex::new(BoundedMap::new(MAX_CACHED_ANSWERS)),
        }
    }

    /// Drops the clients of deleted and disabled providers, and checks whether the unavailable ones have recovered.
    pub(crate) async fn probe(&self, view: &View) {
        let is_enabled = |name: &Name| {
            view.identity_providers
                .get(name)
                .is_some_and(|object| object.spec.enabled)
        };
        self.clients.lock().retain(|name, _| is_enabled(name));
        self.monitor.retain(is_enabled);
        let trace = &Trace::default();
        let mut checks = Vec::new();
        for provider in view.identity_providers.values() {
            if self.monitor.is_down(&provider.name) {
                let client = self.client(provider);
                checks.push(async move { client.probe(trace).await });
            }
        }
        join_all(checks).await;
    }
}

/// A [`Provider`] whose calls are limited in number and duration, and fail immediately while it does not respond.
pub struct ProviderClient {
    /// The provider's name and spec.
    pub object: Arc<Object<IdentityProvider>>,
    factory: ProviderFactory,
    monitor: Option<Arc<ProviderMonitor>>,
    provider: OnceCell<Arc<dyn Provider>>,
    permits: Semaphore,
    state: Mutex<CallState>,
    can_look_up: AtomicBool,
    /// Recent answers, by a keyed digest of the request.
    answers: Mutex<BoundedMap<[u8; 32], CachedAnswer>>,
}

struct CallState {
    /// The number of consecutive calls that failed slowly. A quick failure delays no other login, and may concern only
    /// one user.
    slow_failures: u32,
    /// When the next call may be sent, after too many slow failures.
    retry_at: Instant,
    /// The duration of the latest call that was answered.
    latency: Duration,
}

/// What a provider last said to one request.
#[derive(Clone, Default)]
pub(crate) struct CachedAnswer {
    /// The latest answer and its time.
    pub(crate) answer: Option<(UnixMillis, Result<DirectoryEntry, ProviderError>)>,
    /// The time and error of a later call that got no answer.
    pub(crate) outage: Option<(UnixMillis, ProviderError)>,
}

impl ProviderClient {
    /// Returns `false` if [`look_up`](Provider::look_up) is known to be unsupported.
    pub(crate) fn can_look_up(&self) -> bool {
        self.can_look_up.load(Ordering::Relaxed)
    }

    /// Returns how long the provider took for its latest answer.
    pub(crate) fn latency(&self) -> Duration {
        self.state.lock().latency
    }

    pub(crate) fn cached(&self, key: &[u8; 32]) -> CachedAnswer {
        self.answers.lock().get(key).cloned().unwrap_or_default()
    }

    pub(crate) fn cache(&self, key: [u8; 32], now: UnixMillis, result: &Result<DirectoryEntry, ProviderError>) {
        let mut answers = self.answers.lock();
        let cached = match result {
            Err(error @ ProviderError::Unavailable(_)) => CachedAnswer {
                outage: Some((now, error.clone())),
                ..answers.remove(&key).unwrap_or_default()
            },
            _ => CachedAnswer {
                answer: Some((now, result.clone())),
                outage: None,
            },
        };
        answers.insert(key, cached);
    }

    /// Makes a call that shows whether the provider has recovered.
    async fn probe(&self, trace: &Trace) {
        // `check` would also fail because of a standby server. An HTTP service can be tested only by a login.
        let result = self.look_up(PROBE_USERNAME, trace).await;
        if result == Err(ProviderError::Unsupported) && !matches!(self.object.spec.source, ProviderSource::Http(_)) {
            let _ = self.check(trace).await;
        }
    }

    async fn call<T, F>(&self, call: impl FnOnce(Arc<dyn Provider>) -> F) -> Result<T, ProviderError>
    where
        F: Future<Output = Result<T, ProviderError>>,
    {
        let limit = self.object.spec.timeout;
        let Ok(Ok(_permit)) = timeout(limit.0, self.permits.acquire()).await else {
            return Err(self.not_sent("too many calls are waiting for the provider"));
        };

        // The provider's own timeout comes first, because its error says which step was slow.
        let push_timeout = self.object.spec.radius().is_some().then_some(PUSH_TIMEOUT);
        let deadline = limit.0 + push_timeout.unwrap_or_default() + PROVIDER_TIMEOUT_GRACE;
        let started = Instant::now();

        // A call that tests the provider would make all others fail for as long as its user takes.
        if push_timeout.is_none() && !self.may_send(started, deadline) {
            return Err(self.not_sent("the provider did not respond to the latest calls"));
        }

        let attempt = async {
            let build = || (self.factory)(self.object.clone());
            call(self.provider.get_or_try_init(build).await?.clone()).await
        };
        let late = |_| Err(ProviderError::unavailable(format_args!("no response within {limit}")));
        let result = timeout(deadline, attempt).await.unwrap_or_else(late);

        self.record(result.as_ref().err(), started.elapsed());
        result
    }

    /// Returns whether a call may be sent. While the provider does not respond, one call at a time tests it.
    fn may_send(&self, now: Instant, deadline: Duration) -> bool {
        let mut state = self.state.lock();
        if state.slow_failures < MAX_SLOW_FAILURES {
            return true;
        }
        let is_due = now >= state.retry_at;
        if is_due {
            state.retry_at = now + deadline;
        }
        is_due
    }

    fn not_sent(&self, reason: &str) -> ProviderError {
        if let Some(monitor) = &self.monitor {
            monitor.record_not_sent(&self.object.name);
        }
        ProviderError::unavailable(reason)
    }

    fn record(&self, error: Option<&ProviderError>, duration: Duration) {
        let mut state = self.state.lock();
        match error {
            Some(ProviderError::Unsupported) => state.retry_at = Instant::now(),
            Some(ProviderError::Unavailable(_)) if duration >= SLOW_FAILURE.min(self.object.spec.timeout.0 / 2) => {
                state.slow_failures = state.slow_failures.saturating_add(1);
                state.retry_at = Instant::now() + PROVIDER_RETRY_DELAY;
            }
            Some(ProviderError::Unavailable(_)) => state.slow_failures = 0,
            _ => {
                state.slow_failures = 0;
                state.latency = duration;
            }
        }
        drop(state);
        if let Some(monitor) = &self.monitor {
            monitor.record_call(&self.object.name, error, duration);
        }
    }
}

impl Provider for ProviderClient {
    fn authenticate<'a>(&'a self, attempt: &'a LoginAttempt, trace: &'a Trace) -> ProviderFuture<'a, ExternalIdentity> {
        if let Err(refusal) = super::input::check(attempt) {
            return Box::pin(std::future::ready(Err(refusal)));
        }
        Box::pin(self.call(move |provider| async move { provider.authenticate(attempt, trace).await }))
    }

    fn look_up<'a>(&'a self, username: &'a str, trace: &'a Trace) -> ProviderFuture<'a, DirectoryEntry> {
        Box::pin(async move {
            if !self.can_look_up() {
                return Err(ProviderError::Unsupported);
            }
            let call = self.call(move |provider| async move { provider.look_up(username, trace).await });
            let result = call.await;
            if matches!(result, Err(ProviderError::Unsupported)) {
                self.can_look_up.store(false, Ordering::Relaxed);
            }
            result
        })
    }

    fn change_password<'a>(&'a self, username: &'a str, old: &'a str, new: &'a str) -> ProviderFuture<'a, bool> {
        Box::pin(self.call(move |provider| async move { provider.change_password(username, old, new).await }))
    }

    fn check<'a>(&'a self, trace: &'a Trace) -> ProviderFuture<'a, ()> {
        Box::pin(self.call(move |provider| async move { provider.check(trace).await }))
    }

    fn begin_sign_on<'a>(&'a self, redirect_uri: &'a str) -> ProviderFuture<'a, (String, PendingSignOn)> {
        Box::pin(self.call(move |provider| async move { provider.begin_sign_on(redirect_uri).await }))
    }

    fn finish_sign_on<'a>(
        &'a self,
        pending: PendingSignOn,
        callback_query: &'a str,
    ) -> ProviderFuture<'a, ExternalIdentity> {
        Box::pin(self.call(move |provider| async move { provider.finish_sign_on(pending, callback_query).await }))
    }
}
