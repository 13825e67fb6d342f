//! Logs the causes of storage I/O errors, which are not disclosed to clients.
//!
//! The log is rate limited. `argosy-vfs` separately reports when a storage becomes unhealthy and when it recovers.

use argosy_net::LogLimiter;
use argosy_session::Session;
use argosy_vfs::VfsError;

/// Shared by all protocols, because every request of every client fails when a storage is unavailable.
static LIMITER: LogLimiter = LogLimiter::new();

/// Logs `error` if it is a storage I/O error. Other errors are reported to the client in full and are not logged.
pub fn log_storage_error(error: &VfsError, session: &Session) {
    log_with_limiter(&LIMITER, error, session);
}

fn log_with_limiter(limiter: &LogLimiter, error: &VfsError, session: &Session) {
    let VfsError::Io(cause) = error else { return };
    if let Some(suppressed) = limiter.try_acquire() {
        let cause = cause.to_string();
        tracing::warn!(session = %session.id, account = %session.account(), cause, suppressed, "storage operation failed");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use argosy_model::ids::SessionId;
    use argosy_session::{Registry, testing};

    use super::*;

    #[test]
    fn unavailable_storage_does_not_flood_log() {
        let registered = Arc::new(Registry::default())
            .register(SessionId(1), testing::new())
            .unwrap();
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let subscriber = tracing_subscriber::fmt().with_writer(std::fs::File::create(&log).unwrap());
        let dispatch = tracing::Dispatch::new(subscriber.finish());
        // With only one dispatcher registered, a test on another thread that reaches the callsite first would disable
        // it for this test too.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        tracing::dispatcher::with_default(&dispatch, || {
            let limiter = LogLimiter::new();
            log_with_limiter(&limiter, &VfsError::NotFound, registered.session());
            for _ in 0..1_000 {
                log_with_limiter(&limiter, &VfsError::Io("no such device".into()), registered.session());
            }
        });
        let text = std::fs::read_to_string(log).unwrap();
        // The bound is loose because the loop may have taken more than one second.
        assert!((1..500).contains(&text.lines().count()), "{text}");
        assert!(text.lines().all(|line| line.contains("no such device")), "{text}");
    }
}
