//! `argosy serve`: runs a node until it is told to stop.

use std::error::Error;
use std::path::Path;

use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use super::unlock::UnlockArgs;
use crate::cli::sys;
use crate::server::Node;
use crate::server::config::{LogFormat, NodeConfig};

/// Why `argosy serve` failed, other than while starting the node.
#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error("cannot install a signal handler")]
    Signal(#[source] std::io::Error),
    #[error("log_filter `{0}` is refused: {1}")]
    LogFilter(String, tracing_subscriber::filter::ParseError),
    #[error("logging cannot be set up: {0}")]
    Logging(Box<dyn Error + Send + Sync>),
    #[error("the node stopped: {0}")]
    Stopped(String),
}

/// Runs the node in `data`. Logs go to standard error; SIGTERM and SIGINT stop it in order, a second one at once
/// where the first still waits for balancers.
pub fn run(data: &Path, unlock: &UnlockArgs) -> Result<(), Box<dyn Error>> {
    let config = NodeConfig::load(data, &|key| std::env::var(key).ok())?;
    log_to_stderr(&config)?;
    let passphrase = unlock.present(config.passphrase_file.as_deref())?;
    let runtime = sys::runtime()?;
    let result: Result<(), Box<dyn Error>> = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(ServeError::Signal)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(ServeError::Signal)?;
        let node = Node::start(config, passphrase).await?;
        let reason = tokio::select! {
            _ = terminate.recv() => Ok("SIGTERM"),
            _ = interrupt.recv() => Ok("SIGINT"),
            failure = node.failed() => Err(failure),
        };
        let reason = match reason {
            Ok(signal) => tokio::select! {
                () = node.give_notice() => Ok(signal),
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
                tracing::error!(%failure, "the node stops: it can no longer keep what it promises");
                node.give_up(&failure).await;
                Err(ServeError::Stopped(failure.to_string()).into())
            }
        }
    });
    // A blocked disk must not keep a stopped node alive.
    runtime.shutdown_background();
    result
}

fn log_to_stderr(config: &NodeConfig) -> Result<(), ServeError> {
    let filter = EnvFilter::try_new(&config.log_filter)
        .map_err(|error| ServeError::LogFilter(config.log_filter.clone(), error))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // A line that cannot be written is lost. To tell of it, on standard error too, would panic.
        .log_internal_errors(false);
    let done = match config.log_format {
        LogFormat::Text => builder.with_ansi(false).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    done.map_err(ServeError::Logging)
}
