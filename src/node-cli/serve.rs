//! `argosy serve`: runs a node until it receives a shutdown signal or fails.

use std::path::Path;

use argosy_cli::error::{CliError, Exit};
use argosy_cli::sys;
use argosy_server::Node;
use argosy_server::config::LogFormat;
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

use super::logging::{self, MemoryLayer, StandardError};
use super::unlock::UnlockArgs;
use super::{apply_file, bootstrap};

/// Errors of `argosy serve`, other than those from starting the node.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("failed to install a signal handler: {0}")]
    Signal(#[source] std::io::Error),
    #[error("invalid log_filter `{0}`: {1}")]
    LogFilter(String, tracing_subscriber::filter::ParseError),
    #[error("failed to initialize logging: {0}")]
    Logging(TryInitError),
}

impl From<ServeError> for CliError {
    fn from(error: ServeError) -> Self {
        Self::other(error)
    }
}

/// Runs the node in `data`, logging to standard error.
///
/// SIGTERM or SIGINT starts a graceful shutdown. A second signal skips the rest of the shutdown delay, which gives load
/// balancers time to notice.
pub fn run(data: &Path, unlock: &UnlockArgs) -> Result<(), CliError> {
    let exit_on_signal = bootstrap::create_node_if_missing(data, unlock)?;
    let admission = bootstrap::admission(data)?;

    let config = super::load_config(data)?;
    log_to_stderr(&config.log_filter, config.log_format)?;

    let passphrase = unlock.current_passphrase(config.passphrase_file.as_deref())?;
    super::owner::switch_to_owner(data)?;

    let runtime = sys::runtime()?;
    let result: Result<(), CliError> = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(ServeError::Signal)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(ServeError::Signal)?;
        drop(exit_on_signal);

        let node = Node::start(config, passphrase, admission)
            .await
            .map_err(CliError::explained)?;
        // Readiness for clients is not awaited: a drained node, or the first node after an outage, must start too.
        notify_systemd(NotifyState::Ready);
        apply_file::follow(data, &node);

        let reason = tokio::select! {
            _ = terminate.recv() => Ok("SIGTERM"),
            _ = interrupt.recv() => Ok("SIGINT"),
            failure = node.failed() => Err(failure),
        };

        notify_systemd(NotifyState::Stopping);
        let reason = match reason {
            Ok(signal) => tokio::select! {
                () = node.announce_shutdown() => Ok(signal),
                _ = terminate.recv() => Ok(signal),
                _ = interrupt.recv() => Ok(signal),
                failure = node.failed() => Err(failure),
            },
            Err(failure) => Err(failure),
        };

        match reason {
            Ok(signal) => {
                node.stop(signal).await;
                Ok(())
            }
            Err(failure) => {
                tracing::error!(%failure, "shutting down after a fatal error");
                let exit = if node.was_removed() {
                    Exit::Removed
                } else {
                    Exit::Failed
                };
                node.stop_after_failure(&failure).await;
                Err(CliError::new(exit, format!("the node stopped: {failure}")))
            }
        }
    });

    // Do not wait for blocking tasks: a hung disk must not keep the process alive.
    runtime.shutdown_background();
    result
}

/// Reports `state` to systemd, if systemd started the node.
pub fn notify_systemd(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// Starts to write the log.
pub fn log_to_stderr(log_filter: &str, format: LogFormat) -> Result<(), ServeError> {
    let filter = EnvFilter::try_new(format!("{log_filter},{}", argosy_util::span::DIRECTIVE))
        .map_err(|error| ServeError::LogFilter(log_filter.to_owned(), error))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(StandardError)
        // Drop log lines that cannot be written. Reporting the failure on standard error as well would panic.
        .log_internal_errors(false);
    let result = match format {
        LogFormat::Text => builder.with_ansi(false).finish().with(MemoryLayer).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).finish().with(MemoryLayer).try_init(),
    };
    logging::report_panics();
    result.map_err(ServeError::Logging)
}
