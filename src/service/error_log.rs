//! What the log says of storages that fail requests: why, which their clients are not told. Of many in one second, as
//! when a storage is gone, only some are told.
//!
//! That a storage fails at all, and that it works again, is left to `vfs`.

use argosy_net::LogLimiter;
use argosy_session::Session;
use argosy_vfs::VfsError;

/// One for all protocols: where a storage is gone, every request of every client fails.
static TOLD: LogLimiter = LogLimiter::new();

/// Notes why a request failed if its storage is at fault; of any other refusal the client was told all.
pub fn note(error: &VfsError, session: &Session) {
    tell(&TOLD, error, session);
}

fn tell(told: &LogLimiter, error: &VfsError, session: &Session) {
    let VfsError::Io(what) = error else { return };
    if let Some(unsaid) = told.may_tell() {
        tracing::warn!(session = %session.id, account = %session.account(), what, unsaid, "a storage failed");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use argosy_model::ids::SessionId;
    use argosy_session::{Registry, testing};

    use super::*;

    #[test]
    fn a_storage_that_is_gone_does_not_fill_the_log_however_often_it_is_asked_for() {
        let held = Arc::new(Registry::default())
            .register(SessionId(1), testing::new())
            .unwrap();
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let to_log = tracing_subscriber::fmt().with_writer(std::fs::File::create(&log).unwrap());
        let to_log = tracing::Dispatch::new(to_log.finish());
        // Beside a single one, a test on another thread that comes to the line first would switch it off here too.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        tracing::dispatcher::with_default(&to_log, || {
            let told = LogLimiter::new();
            tell(&told, &VfsError::NotFound, held.session());
            for _ in 0..1_000 {
                tell(&told, &VfsError::Io("no such device".to_owned()), held.session());
            }
        });
        let text = std::fs::read_to_string(log).unwrap();
        // More than one second may have passed.
        assert!((1..500).contains(&text.lines().count()), "{text}");
        assert!(text.lines().all(|line| line.contains("no such device")), "{text}");
    }
}
