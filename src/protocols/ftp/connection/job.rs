//! Asynchronous work that runs while the control connection keeps reading. A connection has at most one job.

use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_auth::AuthError;
use argosy_model::catalog::FtpSettings;
use argosy_session::Principal;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::ConnectionEvent;
use crate::data::stream::TransferProgress;
use crate::limits::PROGRESS_CHECK_INTERVAL;
use crate::transfer::TransferOutcome;
use crate::verbs::TaskOutput;
use crate::wire::Reply;

/// Result of a job.
pub(super) enum JobOutcome {
    /// The user name and the result of password authentication.
    Login(String, Result<Principal, AuthError>),
    /// The resolved address for the PASV reply.
    PassiveAddress(Result<Ipv4Addr, Reply>),
    /// The result of a VFS operation.
    Task(TaskOutput),
    /// The result of a transfer.
    Transfer(TransferOutcome),
    /// The final reply after publishing an upload.
    Published(Reply),
}

/// Determines which commands are handled while a job runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobKind {
    /// A data transfer. ABOR cancels it.
    Transfer,
    /// A possibly slow read-only operation, such as hashing a file. ABOR cancels it.
    Query,
    /// Syncing and publishing an upload. ABOR cannot cancel it, but NOOP and STAT get immediate replies.
    Publish,
    /// A quick operation. All commands wait for it.
    Short,
}

/// A running job.
pub(super) struct Job {
    future: Pin<Box<dyn Future<Output = JobOutcome> + Send>>,
    kind: JobKind,
    reply_rx: Option<mpsc::Receiver<Reply>>,
    monitor: Option<StallMonitor>,
}

/// Progress tracking for detecting a stalled transfer.
struct StallMonitor {
    progress: Arc<TransferProgress>,
    last_check: Instant,
    /// The last check at which bytes had moved or the transfer was not waiting for the client.
    last_progress: Instant,
    bytes: u64,
}

impl Job {
    pub(super) fn new(kind: JobKind, future: impl Future<Output = JobOutcome> + Send + 'static) -> Self {
        Self {
            future: Box::pin(future),
            kind,
            reply_rx: None,
            monitor: None,
        }
    }

    pub(super) fn with_monitor(self, progress: Arc<TransferProgress>, reply_rx: mpsc::Receiver<Reply>) -> Self {
        let now = Instant::now();
        Self {
            reply_rx: Some(reply_rx),
            monitor: Some(StallMonitor {
                progress,
                last_check: now,
                last_progress: now,
                bytes: 0,
            }),
            ..self
        }
    }

    pub(super) fn is_transfer(&self) -> bool {
        self.kind == JobKind::Transfer
    }

    /// Returns whether ABOR cancels the job.
    pub(super) fn is_abortable(&self) -> bool {
        matches!(self.kind, JobKind::Transfer | JobKind::Query)
    }

    /// Returns whether NOOP and STAT get a reply while the job runs.
    pub(super) fn is_long_running(&self) -> bool {
        self.kind != JobKind::Short
    }

    /// Returns the progress line for the STAT reply.
    pub(super) fn status_line(&self) -> Option<String> {
        if self.kind == JobKind::Publish {
            return Some("Finalizing upload".to_owned());
        }
        let monitor = self.monitor.as_ref()?;
        Some(format!(
            "Transfer in progress: {} bytes transferred",
            monitor.progress.bytes()
        ))
    }

    pub(super) fn next_check(&self) -> Instant {
        match &self.monitor {
            Some(monitor) => monitor.last_check + PROGRESS_CHECK_INTERVAL,
            None => Instant::now() + Duration::from_secs(3600),
        }
    }

    /// Waits for the job's next preliminary reply or for its outcome, preferring replies.
    pub(super) async fn next_event(&mut self) -> ConnectionEvent {
        let reply_rx = &mut self.reply_rx;
        let next_reply = async {
            match reply_rx {
                Some(reply_rx) => reply_rx.recv().await,
                None => None,
            }
        };
        tokio::select! {
            biased;
            Some(reply) = next_reply => ConnectionEvent::JobReply(reply),
            outcome = &mut self.future => {
                ConnectionEvent::JobDone(outcome)
            }
        }
    }

    /// Takes a preliminary reply that the job queued just before it finished.
    pub(super) fn take_pending_reply(&mut self) -> Option<Reply> {
        self.reply_rx.as_mut().and_then(|reply_rx| reply_rx.try_recv().ok())
    }

    /// Updates the progress statistics. Returns the reason to abort if the transfer is idle.
    pub(super) fn check_stalled(&mut self, settings: &FtpSettings, now: Instant) -> Option<String> {
        let monitor = self.monitor.as_mut()?;
        monitor.last_check = now;
        let bytes = monitor.progress.bytes();
        let moved = bytes - monitor.bytes;
        monitor.bytes = bytes;
        if moved > 0 || !monitor.progress.is_waiting() {
            monitor.last_progress = now;
        }
        let idle = settings.data_idle_timeout.0;
        if !idle.is_zero() && monitor.last_progress + idle <= now {
            return Some(format!("no data transferred for {} seconds", idle.as_secs()));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::units::TimeSpan;

    use super::*;

    /// Simulates a transfer and returns the index of the second in which it is aborted. Each element gives the bytes
    /// moved in one second, or `None` if the transfer is not waiting for the client.
    fn aborted_at(settings: &FtpSettings, seconds: &[Option<usize>]) -> Option<usize> {
        let (_reply_tx, reply_rx) = mpsc::channel(1);
        let progress = Arc::new(TransferProgress::default());
        let job = Job::new(JobKind::Transfer, std::future::pending());
        let mut job = job.with_monitor(progress.clone(), reply_rx);
        let started = Instant::now();
        seconds.iter().enumerate().position(|(second, bytes)| {
            match bytes {
                Some(bytes) => {
                    progress.record(Some(*bytes));
                    progress.record(None);
                }
                None => progress.record(Some(0)),
            }
            let now = started + Duration::from_secs(second as u64 + 1);
            job.check_stalled(settings, now).is_some()
        })
    }

    #[test]
    fn aborts_idle_transfer_unless_server_is_slow() {
        let settings = FtpSettings {
            data_idle_timeout: TimeSpan::secs(10),
            ..FtpSettings::default()
        };
        assert_eq!(aborted_at(&settings, &[Some(0); 60]), Some(9));
        assert_eq!(aborted_at(&settings, &[None; 60]), None);
        assert_eq!(aborted_at(&settings, &[Some(1); 60]), None);
        let pauses = [[Some(1), Some(0), Some(0), None].as_slice(); 20].concat();
        assert_eq!(aborted_at(&settings, &pauses), None);
    }
}
