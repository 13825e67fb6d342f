//! The service: follows the audit log from its cursor, and reports each event.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use argosy_api::audit::EventFilter;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use windows_service::service::{
    ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{self, ServiceControlHandlerResult};
use winsafe::{HEVENTLOG, co};
use zeroize::Zeroizing;

use super::entry::{Entry, Level};
use crate::client::Client;
use crate::client::event_stream::Cursor;
use crate::client::target::remote_client;
use crate::client::trust::TrustSource;
use crate::error::{CliError, format_chain};
use crate::events::follow::follow;
use crate::input;

pub const SERVICE_NAME: &str = "ArgosyEventLog";
pub const SOURCE: &str = "Argosy";
pub const SETTINGS_FILE: &str = "settings.json";
pub const CURSOR_FILE: &str = "cursor";

/// The IDs of the service's own entries, which no event of a cluster has.
const FOLLOWING: u16 = 9000;
const WARNING: u16 = 9001;
const FAILED: u16 = 9002;
/// Time between two attempts after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// What `install` stores for the service.
#[derive(Serialize, Deserialize)]
pub struct Settings {
    pub servers: Vec<String>,
    /// The value of `--ca`.
    pub ca: String,
    pub token: String,
    pub filter: EventFilter,
}

impl Settings {
    pub fn client(&self) -> Result<Client, CliError> {
        let trust = TrustSource::parse(&self.ca).map_err(CliError::other)?;
        remote_client(&self.servers, &trust, Zeroizing::new(self.token.clone()))
    }
}

/// Returns the service's directory. It is in the profile of LocalService, which Windows closes to ordinary users, unlike
/// ProgramData.
pub fn state_dir() -> Result<PathBuf, CliError> {
    let system = PathBuf::from(winsafe::GetSystemDirectory().map_err(CliError::other)?);
    Ok(system.with_file_name(r"ServiceProfiles\LocalService\AppData\Local\Argosy"))
}

/// Hands the thread to the service control manager until the service has stopped.
pub fn run() -> Result<(), CliError> {
    extern "system" fn main(_: u32, _: *mut *mut u16) {
        if let Err(error) = serve() {
            let _ = report(&Entry::of_service(FAILED, Level::Error, &format_chain(&error)));
            // Windows restarts a service that ends without having reported its stop.
            std::process::exit(1);
        }
    }
    windows_service::service_dispatcher::start(SERVICE_NAME, main).map_err(|error| {
        CliError::usage("only Windows runs this command")
            .with_hint("use `argosy events event-log install`")
            .with_source(error)
    })
}

fn serve() -> Result<(), CliError> {
    let stop = Arc::new(Notify::new());
    let requested = stop.clone();
    let on_control = move |control| match control {
        ServiceControl::Stop | ServiceControl::Shutdown => {
            requested.notify_one();
            ServiceControlHandlerResult::NoError
        }
        ServiceControl::Interrogate => ServiceControlHandlerResult::NoError,
        _ => ServiceControlHandlerResult::NotImplemented,
    };

    let handle = service_control_handler::register(SERVICE_NAME, on_control).map_err(CliError::other)?;
    let set_state = |current_state, controls_accepted| {
        let status = ServiceStatus {
            service_type: ServiceType::OWN_PROCESS,
            current_state,
            controls_accepted,
            exit_code: ServiceExitCode::NO_ERROR,
            checkpoint: 0,
            wait_hint: Duration::ZERO,
            process_id: None,
        };
        handle.set_service_status(status).map_err(CliError::other)
    };

    set_state(
        ServiceState::Running,
        ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN,
    )?;

    let dir = state_dir()?;
    crate::block_on(async {
        tokio::select! {
            result = forward(&dir) => result,
            () = stop.notified() => Ok(()),
        }
    })?;

    set_state(ServiceState::Stopped, ServiceControlAccept::empty())
}

/// Forwards events for ever. A failure is reported once, and again only after a recovery or another failure.
async fn forward(dir: &Path) -> Result<(), CliError> {
    let text = Zeroizing::new(input::read_text(&dir.join(SETTINGS_FILE))?);
    let settings: Settings = serde_json::from_str(&text).map_err(CliError::other)?;
    let client = settings.client()?;
    let mut cursor = Cursor::open(Some(dir.join(CURSOR_FILE)))?;

    let last_state = RefCell::new(None);
    let announce = |state: (u16, String), level, text: &str| {
        if last_state.replace(Some(state.clone())).as_ref() != Some(&state) {
            let _ = report(&Entry::of_service(state.0, level, text));
        }
    };

    loop {
        let write = |event: Option<&serde_json::Value>| {
            announce(
                (FOLLOWING, String::new()),
                Level::Information,
                "Following the audit log.",
            );
            event
                .map_or(Ok(()), |event| report(&Entry::of_event(event)))
                .map(|()| true)
        };
        let warn = |text: &str| drop(report(&Entry::of_service(WARNING, Level::Warning, text)));

        if let Err(error) = follow(&client, settings.filter.clone(), &mut cursor, write, warn).await {
            let text = format!(
                "No events are forwarded. The service keeps trying, and will catch up.\n\n{}",
                format_chain(&error)
            );
            announce((FAILED, format!("{:?}", error.exit)), Level::Error, &text);
        }

        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Writes one entry. The handle is not kept, because it becomes invalid when the Event Log service restarts.
fn report(entry: &Entry) -> Result<(), CliError> {
    let level = match entry.level {
        Level::Information => co::EVENTLOG::INFORMATION_TYPE,
        Level::Warning => co::EVENTLOG::WARNING_TYPE,
        Level::Error => co::EVENTLOG::ERROR_TYPE,
    };
    let strings = Vec::from_iter(entry.strings.iter().filter(|text| !text.is_empty()));
    HEVENTLOG::RegisterEventSource(None, SOURCE)
        .and_then(|log| log.ReportEvent(level, 0, entry.id.into(), None, &strings, &[]))
        .map_err(|error| CliError::failed("cannot write to the Event Log").with_source(error))
}
