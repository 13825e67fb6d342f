//! Installs and removes the service and its event source.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use argosy_api::audit::EventFilter;
use argosy_api::login::WhoAmI;
use argosy_model::catalog::AdminRole;
use serde_json::json;
use windows_service::service::{
    Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceErrorControl, ServiceFailureActions,
    ServiceFailureResetPeriod, ServiceInfo, ServiceStartType, ServiceState, ServiceType,
};
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use winsafe::{HKEY, RegistryValue};
use zeroize::Zeroizing;

use super::service::{CURSOR_FILE, SERVICE_NAME, SETTINGS_FILE, SOURCE, Settings, state_dir};
use crate::client::Client;
use crate::client::event_stream::Cursor;
use crate::client::target::{GlobalArgs, remote_client};
use crate::client::trust::TrustAnchor;
use crate::error::CliError;
use crate::events::follow::follow;
use crate::{output, sys};

const LOG_KEY: &str = r"SYSTEM\CurrentControlSet\Services\EventLog\Application";
/// Part of Windows. Its message for every event ID is the event's first string.
const MESSAGE_FILE: &str = r"%SystemRoot%\Microsoft.NET\Framework64\v4.0.30319\EventLogMessages.dll";
/// Error, Warning and Information.
const SUPPORTED_LEVELS: u32 = 7;
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const RESTART_DELAY: Duration = Duration::from_secs(10);

fn failed<E: std::error::Error + Send + Sync + 'static>(action: &str) -> impl FnOnce(E) -> CliError {
    move |error| {
        CliError::failed(format!("cannot {action}"))
            .with_hint("run this command in a terminal that was started with \"Run as administrator\"")
            .with_source(error)
    }
}

fn connect() -> Result<ServiceManager, CliError> {
    let access = ServiceManagerAccess::CONNECT | ServiceManagerAccess::CREATE_SERVICE;
    ServiceManager::local_computer(None::<&str>, access).map_err(failed("manage services"))
}

/// Returns the service's copy of this program. Only administrators can replace it, and LocalService can read it.
fn program_path() -> Result<PathBuf, CliError> {
    let dir = std::env::var_os("ProgramFiles").ok_or_else(|| CliError::failed("ProgramFiles is not set"))?;
    Ok(Path::new(&dir).join(r"Argosy\argosy-event-log.exe"))
}

/// Calls `attempt` until it succeeds, for at most [`STOP_TIMEOUT`].
fn retry<T, E>(attempt: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
}

/// Stops and returns the service, if it is installed.
fn stop(manager: &ServiceManager) -> Result<Option<Service>, CliError> {
    let Ok(service) = manager.open_service(SERVICE_NAME, ServiceAccess::ALL_ACCESS) else {
        return Ok(None);
    };
    retry(|| match service.query_status() {
        Ok(status) if status.current_state == ServiceState::Stopped => Ok(()),
        _ => {
            let _ = service.stop();
            Err(CliError::failed(format!("the service {SERVICE_NAME} does not stop")))
        }
    })?;
    Ok(Some(service))
}

/// Refuses a credential that could do more than read, or that ends with a session.
async fn check_token(client: &Client) -> Result<(), CliError> {
    let caller = client.call(WhoAmI {}).await?;
    if caller.role != AdminRole::Auditor || caller.credential != "token" {
        let role = &caller.role;
        let credential = &caller.credential;
        return Err(CliError::usage(format!(
            "the service needs an API token with the role `auditor`, but this is a {credential} with the role `{role}`"
        ))
        .with_hint(
            "run `argosy administrator create event-log --role auditor` and \
             `argosy administrator token create event-log --administrator event-log`",
        ));
    }
    if let Some(time) = caller.expires_at {
        output::warn(format!(
            "the token expires at {}; run this command with a new one before that",
            time.to_rfc3339()
        ));
    }
    Ok(())
}

/// Installs or updates the service, and starts it.
pub fn install(global: &GlobalArgs, filter: EventFilter) -> Result<(), CliError> {
    let (servers, trust, token) = global.service_target()?;
    let client = remote_client(&servers, &trust, token.clone())?;
    crate::block_on(check_token(&client))?;

    let manager = connect()?;
    let dir = state_dir()?;
    let program = program_path()?;
    sys::create_private_dir(&dir)?;

    // The service must also get the events between now and its first connection.
    let mut cursor = Cursor::open(Some(dir.join(CURSOR_FILE)))?;
    let has_position = cursor.is_set();
    if has_position && filter.since.is_some() {
        output::warn("--since has no effect, because the service has a position; uninstall it to start again");
    }
    if !has_position {
        crate::block_on(follow(
            &client,
            filter.clone(),
            &mut cursor,
            |_| Ok(false),
            |text| output::warn(text),
        ))?;
    }

    let existing = stop(&manager)?;

    let ca = match trust.read()? {
        TrustAnchor::System => "system".to_owned(),
        TrustAnchor::Pin(pin) => pin.to_string(),
        TrustAnchor::Pem(_, pem) => {
            sys::write_file(&dir.join("ca.crt"), &pem, 0o600)?;
            dir.join("ca.crt").display().to_string()
        }
    };

    let settings = Settings {
        servers,
        ca,
        token: token.to_string(),
        filter,
    };
    let text = Zeroizing::new(serde_json::to_vec_pretty(&settings).map_err(CliError::other)?);
    sys::write_file(&dir.join(SETTINGS_FILE), &text, 0o600)?;

    copy_program(&program)?;
    register_source()?;
    let service = configure(&manager, existing, program).map_err(failed("configure the service"))?;
    service.start::<&str>(&[]).map_err(failed("start the service"))?;

    let position = if has_position {
        " It continues where it had stopped."
    } else {
        ""
    };
    let message =
        format!("The service {SERVICE_NAME} writes events to the log Application, with the source {SOURCE}.{position}");
    output::print_message(
        global.output,
        &message,
        &json!({ "service": SERVICE_NAME, "source": SOURCE }),
    )
}

fn copy_program(to: &Path) -> Result<(), CliError> {
    let own = std::env::current_exe()
        .and_then(std::fs::read)
        .map_err(failed("read this program"))?;
    if std::fs::read(to).is_ok_and(|installed| installed == own) {
        return Ok(());
    }
    sys::create_private_dir(to.parent().unwrap_or(to))?;
    // The process of a service can outlast its stop.
    Ok(retry(|| sys::write_file(to, &own, 0o755))?)
}

fn register_source() -> Result<(), CliError> {
    let key = format!(r"{LOG_KEY}\{SOURCE}");
    let set = |name, value| HKEY::LOCAL_MACHINE.RegSetKeyValue(Some(&key), Some(name), value);
    set("EventMessageFile", RegistryValue::ExpandSz(MESSAGE_FILE.to_owned()))
        .and_then(|()| set("TypesSupported", RegistryValue::Dword(SUPPORTED_LEVELS)))
        .map_err(failed("register the event source"))
}

fn configure(
    manager: &ServiceManager,
    existing: Option<Service>,
    program: PathBuf,
) -> windows_service::Result<Service> {
    let info = ServiceInfo {
        name: SERVICE_NAME.into(),
        display_name: "Argosy Event Log".into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: program,
        launch_arguments: vec!["events".into(), "event-log".into(), "run".into()],
        dependencies: Vec::new(),
        account_name: Some(r"NT AUTHORITY\LocalService".into()),
        account_password: None,
    };

    let service = match existing {
        Some(service) => service.change_config(&info).map(|()| service)?,
        None => manager.create_service(&info, ServiceAccess::ALL_ACCESS)?,
    };
    service.set_description("Writes the events of an Argosy cluster to the Event Log.")?;

    // Windows repeats the last action for all further failures.
    let restart = ServiceAction {
        action_type: ServiceActionType::Restart,
        delay: RESTART_DELAY,
    };
    service.update_failure_actions(ServiceFailureActions {
        reset_period: ServiceFailureResetPeriod::Never,
        reboot_msg: None,
        command: None,
        actions: Some(vec![restart]),
    })?;

    Ok(service)
}

/// Removes the service and its files. The event source stays, because Event Viewer needs it to show earlier entries.
pub fn uninstall(global: &GlobalArgs) -> Result<(), CliError> {
    let service = stop(&connect()?)?;
    service
        .iter()
        .try_for_each(Service::delete)
        .map_err(failed("delete the service"))?;
    let ignore_missing = |result: std::io::Result<()>| match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    let dir = state_dir()?;
    let program = program_path()?;
    retry(|| ignore_missing(std::fs::remove_dir_all(&dir))).map_err(failed("delete the service's token"))?;
    if std::env::current_exe().is_ok_and(|own| own != program) {
        retry(|| ignore_missing(std::fs::remove_file(&program))).map_err(failed("delete the service's program"))?;
    }
    let message = match service {
        Some(_) => {
            format!("Removed the service {SERVICE_NAME}. Delete its token with `argosy administrator token delete`.")
        }
        None => format!("The service {SERVICE_NAME} is not installed."),
    };
    output::print_message(global.output, &message, &json!({ "removed": service.is_some() }))
}
