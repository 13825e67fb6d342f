//! What runs beside the control connection: one thing at a time.

use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_auth::AuthError;
use argosy_model::catalog::FtpSettings;
use argosy_session::Principal;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Next;
use crate::ftp::data::stream::Gauge;
use crate::ftp::limits::{RATE_SECONDS, WATCH_EVERY};
use crate::ftp::transfer::Ended;
use crate::ftp::verbs::Done;
use crate::ftp::wire::Reply;

/// What came of a job.
pub(super) enum Outcome {
    /// Of a sign-in: who was claimed, and who it is or why not.
    Proven(String, Result<Principal, AuthError>),
    /// Of the search for the address that PASV tells.
    Address(Result<Ipv4Addr, Reply>),
    /// Of a question to the Vfs.
    Task(Done),
    /// Of a transfer.
    Transfer(Ended),
    /// Of the end of an upload.
    Published(Reply),
}

/// What the client may do about a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Bytes move: ABOR ends it and it is answered.
    Transfer,
    /// ABOR ends it.
    Question,
    /// An upload is synced and published: nothing ends it any more, and the client is answered meanwhile.
    Publication,
    /// It is waited for.
    Short,
}

/// What runs.
pub(super) struct Job {
    work: Pin<Box<dyn Future<Output = Outcome> + Send>>,
    kind: Kind,
    said: Option<mpsc::Receiver<Reply>>,
    watch: Option<Watch>,
}

/// What is seen of a transfer from outside.
struct Watch {
    gauge: Arc<Gauge>,
    looked_at: Instant,
    /// When bytes were seen to move, or it was not the client who had to move.
    moved_at: Instant,
    bytes: u64,
    /// Bytes and seconds in which the client had the next move, for the rate.
    window: (u64, u32),
}

impl Job {
    pub(super) fn new(kind: Kind, work: impl Future<Output = Outcome> + Send + 'static) -> Self {
        Self {
            work: Box::pin(work),
            kind,
            said: None,
            watch: None,
        }
    }

    pub(super) fn watched(self, gauge: Arc<Gauge>, said: mpsc::Receiver<Reply>) -> Self {
        let now = Instant::now();
        Self {
            said: Some(said),
            watch: Some(Watch {
                gauge,
                looked_at: now,
                moved_at: now,
                bytes: 0,
                window: (0, 0),
            }),
            ..self
        }
    }

    /// Whether bytes move.
    pub(super) fn is_transfer(&self) -> bool {
        self.kind == Kind::Transfer
    }

    /// Whether ABOR ends it.
    pub(super) fn may_end(&self) -> bool {
        matches!(self.kind, Kind::Transfer | Kind::Question)
    }

    /// Whether NOOP and STAT are answered before its end.
    pub(super) fn is_long(&self) -> bool {
        self.kind != Kind::Short
    }

    /// How far it is, for people.
    pub(super) fn shown(&self) -> Option<String> {
        if self.kind == Kind::Publication {
            return Some("An upload is being stored".to_owned());
        }
        let watch = self.watch.as_ref()?;
        Some(format!("A transfer runs: {} bytes so far", watch.gauge.bytes()))
    }

    pub(super) fn look_at(&self) -> Instant {
        match &self.watch {
            Some(watch) => watch.looked_at + WATCH_EVERY,
            None => Instant::now() + Duration::from_secs(3600),
        }
    }

    /// What it says before its end, all of it, and then its end.
    pub(super) async fn next(&mut self) -> Next {
        let said = &mut self.said;
        let saying = async {
            match said {
                Some(said) => said.recv().await,
                None => None,
            }
        };
        tokio::select! {
            biased;
            Some(reply) = saying => Next::Say(reply),
            outcome = &mut self.work => {
                Next::Done(outcome)
            }
        }
    }

    /// What was said and not heard before the end.
    pub(super) fn unheard(&mut self) -> Option<Reply> {
        self.said.as_mut().and_then(|said| said.try_recv().ok())
    }

    /// Why the transfer must end, if it moves nothing or too little.
    pub(super) fn stalled(&mut self, settings: &FtpSettings, now: Instant) -> Option<String> {
        let watch = self.watch.as_mut()?;
        watch.looked_at = now;
        let bytes = watch.gauge.bytes();
        let moved = bytes - watch.bytes;
        watch.bytes = bytes;
        if moved > 0 || !watch.gauge.is_waiting() {
            watch.moved_at = now;
        }
        let idle = settings.data_idle.0;
        if !idle.is_zero() && watch.moved_at + idle <= now {
            return Some(format!("nothing moved for {} seconds", idle.as_secs()));
        }
        if settings.minimum_rate.0 == 0 {
            return None;
        }
        if watch.gauge.is_waiting() || moved > 0 {
            watch.window = (watch.window.0 + moved, watch.window.1 + 1);
        }
        if watch.window.1 < RATE_SECONDS {
            return None;
        }
        let rate = watch.window.0 / u64::from(watch.window.1);
        watch.window = (0, 0);
        (rate < settings.minimum_rate.0).then(|| {
            let least = settings.minimum_rate.0;
            format!("the transfer moves {rate} bytes a second, fewer than the {least} that it must")
        })
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::units::{ByteSize, TimeSpan};

    use super::*;

    /// A transfer in which in each second these bytes move, or (`None`) it is not the client's turn; the second in
    /// which it is ended.
    fn ended(settings: &FtpSettings, seconds: &[Option<usize>]) -> Option<usize> {
        let (_say, said) = mpsc::channel(1);
        let gauge = Arc::new(Gauge::default());
        let job = Job::new(Kind::Transfer, std::future::pending());
        let mut job = job.watched(gauge.clone(), said);
        let begun = Instant::now();
        seconds.iter().enumerate().position(|(second, bytes)| {
            match bytes {
                Some(bytes) => {
                    gauge.note(Some(*bytes));
                    gauge.note(None);
                }
                None => gauge.note(Some(0)),
            }
            let now = begun + Duration::from_secs(second as u64 + 1);
            job.stalled(settings, now).is_some()
        })
    }

    #[test]
    fn a_transfer_that_stands_still_or_crawls_is_ended_but_not_one_that_waits_for_us() {
        let settings = FtpSettings {
            data_idle: TimeSpan::secs(10),
            minimum_rate: ByteSize(1_000),
            ..FtpSettings::default()
        };
        let any_rate = FtpSettings {
            minimum_rate: ByteSize(0),
            ..settings.clone()
        };
        assert_eq!(ended(&settings, &[Some(0); 60]), Some(9));
        assert_eq!(ended(&settings, &[None; 60]), None);
        assert_eq!(ended(&settings, &[Some(2_000); 60]), None);
        assert_eq!(ended(&settings, &[Some(10); 60]), Some(29));
        assert_eq!(ended(&any_rate, &[Some(1); 60]), None);
        let pauses = [[Some(1), Some(0), Some(0), None].as_slice(); 20].concat();
        assert_eq!(ended(&any_rate, &pauses), None);
    }
}
