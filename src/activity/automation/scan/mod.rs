//! The clients of virus scanners, with the limits on size, time and concurrency that all of them share.

mod clamd;
mod icap;
mod self_test;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::metrics::{CounterVec, HistogramVec, Metrics, Samples};
use argosy_model::catalog::{Kind, Object, ScanEngine, Scanner, ScriptScanner, Secret, View};
use argosy_model::ids::Name;
use argosy_model::units::{ByteSize, TimeSpan};
use argosy_util::error::explained;
use argosy_util::text::excerpt;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf};
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

pub use self::self_test::TestReport;
use crate::ActionError;
use crate::actions::Unsealer;
use crate::script::{self, Invocation, ScriptError, ScriptPolicy};

/// Maximum number of files that wait for one scanner on a node, including those that are being scanned.
const MAX_WAITING_SCANS: usize = 4096;
/// Maximum length of a scanner's response, without any content that it returns.
const MAX_RESPONSE_BYTES: u64 = 16 * 1024;
/// Maximum length of a threat's name or of a quoted response.
const MAX_QUOTED_CHARS: usize = 200;
/// Time allowed for connecting, so that an unreachable host does not use up the timeout of a scan.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a failure is reported if no other scan follows it.
const FAILURE_REPORT_TIME: Duration = Duration::from_mins(5);
/// The exit code with which a script reports a threat, as `clamscan` does.
const INFECTED_EXIT_CODE: i32 = 1;

/// A file to scan.
pub struct ScanFile<'a> {
    /// The last component of its path.
    pub name: &'a [u8],
    /// The length of `content` in bytes.
    pub size: u64,
    /// The content, which is not read before the scan starts.
    pub content: BoxStream<'a, io::Result<Bytes>>,
}

/// The result of a complete scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The scanner found nothing.
    Clean,
    /// The scanner found the threat with this name.
    Infected(String),
}

/// Why a file could not be scanned. The messages are for administrators.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ScanError {
    #[error("the file is larger than the scanner's `max_size` of {0}")]
    TooLarge(ByteSize),
    #[error("the file is encrypted or exceeds a limit in the scanner's own configuration: {0}")]
    Unsupported(String),
    #[error("{MAX_WAITING_SCANS} files are already waiting for the scanner")]
    Busy,
    #[error("the scan did not finish within the scanner's `timeout` of {0}")]
    Timeout(TimeSpan),
    #[error("cannot connect to {server}: {source}")]
    Connect { server: String, source: io::Error },
    #[error("the connection to the scanner failed: {}", argosy_util::connection::describe(.0))]
    Io(#[from] io::Error),
    #[error("failed to read the file: {0}")]
    Content(#[source] io::Error),
    #[error("unexpected response from the scanner: {0:?}")]
    Response(String),
    #[error("the ICAP server returned content instead of 204 or the name of a threat")]
    #[hint(
        "for c-icap, add \
         `?allow204=on&force=on&sizelimit=off&mode=simple` to the URL"
    )]
    NoVerdict,
    #[error(transparent)]
    Script(#[from] ScriptError),
    #[error("{0}")]
    Setup(#[from] ActionError),
}

impl ScanError {
    /// Returns whether the error concerns only this file, and says nothing about the scanner's health.
    pub fn is_caused_by_file(&self) -> bool {
        matches!(self, Self::TooLarge(_) | Self::Unsupported(_) | Self::Content(_))
    }
}

/// What a scan needs from the cluster.
pub struct ScanContext<'a> {
    /// The view that contains the scanner.
    pub view: &'a View,
    /// The scanner.
    pub scanner: &'a Object<Scanner>,
    /// Decrypts secrets.
    pub unsealer: &'a Unsealer,
}

impl ScanContext<'_> {
    async fn unseal(
        &self,
        kind: Kind,
        name: &Name,
        secret: Option<&Secret>,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, ScanError> {
        let Some(secret) = secret else { return Ok(None) };
        Ok(Some(
            (self.unsealer)(Secret::context(kind, name), secret.sealed.clone()).await?,
        ))
    }
}

/// The scans of one node.
pub struct Scanners {
    scripts: ScriptPolicy,
    queues: Mutex<HashMap<Name, Arc<Queue>>>,
    /// The time and message of each scanner's latest scan, if it failed.
    failures: Mutex<HashMap<Name, (Instant, String)>>,
    scans: CounterVec<2>,
    duration: HistogramVec<1>,
}

struct Queue {
    max_running: u32,
    running: Semaphore,
    waiting: Semaphore,
}

impl Scanners {
    /// Creates the node's scanners and registers their counters.
    pub fn new(scripts: ScriptPolicy, metrics: &Metrics) -> Arc<Self> {
        Arc::new(Self {
            scripts,
            queues: Mutex::default(),
            failures: Mutex::default(),
            scans: metrics.counter_vec(
                "argosy_scans_total",
                "Scans of uploads by verdict: clean, infected or not-scanned.",
                ["scanner", "verdict"],
            ),
            duration: metrics.histogram_vec(
                "argosy_scan_duration_seconds",
                "Duration of scans, including the wait for other scans.",
                ["scanner"],
            ),
        })
    }

    /// Scans an upload. Dropping the future ends the scan.
    pub fn scan<'a>(
        &'a self,
        context: &'a ScanContext<'a>,
        file: ScanFile<'a>,
    ) -> BoxFuture<'a, Result<Verdict, ScanError>> {
        Box::pin(async move {
            let name = context.scanner.name.as_str();
            let started = Instant::now();
            let result = self.run(context, file).await;
            let verdict = match &result {
                Ok(Verdict::Clean) => "clean",
                Ok(Verdict::Infected(_)) => "infected",
                Err(_) => "not-scanned",
            };
            self.scans.with([name, verdict]).add(1);
            self.duration.observe([name], started.elapsed());
            result
        })
    }

    /// Returns whether this node runs scripts.
    pub fn runs_scripts(&self) -> bool {
        self.scripts.enabled
    }

    /// Returns one line for each scanner whose latest scan failed.
    pub fn warnings(&self) -> Vec<String> {
        let failures = self.recent_failures().into_iter();
        let warnings = failures.map(|(name, error)| format!("scanner {name} is failing: {error}"));
        warnings.collect()
    }

    /// Reports the health of each scanner in `view`.
    pub fn report_metrics(&self, samples: &mut Samples, view: &View) {
        let failures = self.recent_failures();
        for name in view.scanners.keys() {
            samples.gauge(
                "argosy_scanner_failing",
                "1 if this node's latest scan failed within the last 5 minutes, for a reason other than the file.",
                &[("scanner", name.as_str())],
                u8::from(failures.iter().any(|(failed, _)| failed == name)),
            );
        }
    }

    /// Returns the scanners whose latest scan on this node has recently failed, each with the error.
    pub fn recent_failures(&self) -> Vec<(Name, String)> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (at, _)| at.elapsed() < FAILURE_REPORT_TIME);
        let recent = failures.iter().map(|(name, (_, error))| (name.clone(), error.clone()));
        recent.collect()
    }

    async fn run(&self, context: &ScanContext<'_>, file: ScanFile<'_>) -> Result<Verdict, ScanError> {
        let name = &context.scanner.name;
        let spec = &context.scanner.spec;
        if file.size > spec.max_size.0 {
            return Err(ScanError::TooLarge(spec.max_size));
        }

        let queue = self.queue(context);
        let scan = async {
            let _waiting = queue.waiting.try_acquire().map_err(|_| ScanError::Busy)?;
            let _running = queue.running.acquire().await;
            match &spec.engine {
                ScanEngine::Clamd(clamd) => clamd::scan(clamd, file).await,
                ScanEngine::Icap(icap) => icap::scan(icap, file).await,
                ScanEngine::Script(script) => self.run_script(script, context, file).await,
            }
        };

        let result = tokio::time::timeout(spec.timeout.0, scan).await;
        let result = result.unwrap_or(Err(ScanError::Timeout(spec.timeout)));

        match &result {
            Ok(_) => drop(self.failures.lock().remove(name)),
            Err(error) if error.is_caused_by_file() => {}
            Err(error) => {
                let failure = (Instant::now(), error.to_string());
                if self.failures.lock().insert(name.clone(), failure).is_none() {
                    tracing::warn!(scanner = %name, %error, "scanner is failing");
                }
            }
        }

        result
    }

    fn queue(&self, context: &ScanContext<'_>) -> Arc<Queue> {
        let mut queues = self.queues.lock();
        queues.retain(|name, queue| {
            let scanner = context.view.scanners.get(name);
            scanner.is_some_and(|scanner| scanner.spec.max_concurrent_scans == queue.max_running)
        });
        let max_running = context.scanner.spec.max_concurrent_scans;
        let queue = queues.entry(context.scanner.name.clone()).or_insert_with(|| {
            Arc::new(Queue {
                max_running,
                running: Semaphore::new(max_running as usize),
                waiting: Semaphore::new(MAX_WAITING_SCANS),
            })
        });
        queue.clone()
    }

    async fn run_script(
        &self,
        spec: &ScriptScanner,
        context: &ScanContext<'_>,
        file: ScanFile<'_>,
    ) -> Result<Verdict, ScanError> {
        let name = spec.script.name();
        let missing = || ActionError::temporary(format_args!("script \"{name}\" does not exist"));
        let script = &context.view.scripts.get(name).ok_or_else(missing)?.spec;
        let secret = context.unseal(Kind::Script, name, script.secret.as_ref()).await?;

        let variables = [
            ("ARGOSY_SCANNER", context.scanner.name.to_string()),
            ("ARGOSY_FILE_NAME", String::from_utf8_lossy(file.name).into_owned()),
            ("ARGOSY_FILE_SIZE", file.size.to_string()),
        ];
        let invocation = Invocation {
            variables: variables.map(|(name, value)| (name.to_owned(), value.into())).into(),
            secret: secret.as_ref().and_then(|secret| str::from_utf8(secret).ok()),
            ..Invocation::default()
        };

        match script::run(script, &self.scripts, invocation, file.content).await {
            Ok(()) => Ok(Verdict::Clean),
            Err(ScriptError::Failed { status, output }) if status.code() == Some(INFECTED_EXIT_CODE) => found(&output),
            Err(ScriptError::Input(error)) => Err(ScanError::Content(error)),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the result for the name of a threat. ClamAV also reports files that it could not scan as threats.
fn found(threat: &str) -> Result<Verdict, ScanError> {
    match quote(threat) {
        name if name.is_empty() => Ok(Verdict::Infected("unknown".to_owned())),
        name if name.starts_with("Heuristics.Limits.Exceeded") || name.starts_with("Heuristics.Encrypted") => {
            Err(ScanError::Unsupported(name))
        }
        name => Ok(Verdict::Infected(name)),
    }
}

/// Makes text from a scanner fit for an event or a message.
fn quote(text: &str) -> String {
    excerpt(text, MAX_QUOTED_CHARS)
}

async fn connect<S>(server: &str, connecting: impl Future<Output = io::Result<S>>) -> Result<S, ScanError> {
    let result = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
    let result = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    result.map_err(|source| ScanError::Connect {
        server: server.to_owned(),
        source,
    })
}

/// Sends a file and receives the response at the same time, because a scanner may respond early and stop reading.
/// A clean verdict counts only if the whole file could be sent.
async fn exchange<S, Sending, Receiving>(
    stream: S,
    send: impl FnOnce(WriteHalf<S>) -> Sending,
    receive: impl FnOnce(ReadHalf<S>) -> Receiving,
) -> Result<Verdict, ScanError>
where
    S: AsyncRead + AsyncWrite,
    Sending: Future<Output = Result<(), ScanError>>,
    Receiving: Future<Output = Result<Verdict, ScanError>>,
{
    let (reader, writer) = tokio::io::split(stream);
    let mut sending = Box::pin(send(writer));
    let mut receiving = Box::pin(receive(reader));

    let (sent, verdict) = tokio::select! {
        biased;
        sent = &mut sending => match sent {
            Err(error @ ScanError::Content(_)) => return Err(error),
            // After a failed write, the response may say why.
            sent => (sent, receiving.await?),
        },
        verdict = &mut receiving => match verdict? {
            Verdict::Clean => (sending.await, Verdict::Clean),
            infected @ Verdict::Infected(_) => (Ok(()), infected),
        },
    };

    match verdict {
        Verdict::Clean => sent.map(|()| verdict),
        Verdict::Infected(_) => Ok(verdict),
    }
}

#[cfg(test)]
mod tests;
