//! Selects the target of a command: the local socket, the servers given with `--server`, or those of a profile.

use std::ffi::OsString;
use std::path::PathBuf;

use argosy_api::approval::{OVERRIDE_HEADER, REASON_HEADER};
use clap::Args;
use zeroize::Zeroizing;

use super::Client;
use super::endpoint::{Endpoint, RemoteConfig};
use super::profile_store::{Profile, ProfileStore};
use super::trust::TrustSource;
use crate::error::CliError;
use crate::output::Format;
use crate::{DEFAULT_DATA_DIR, SOCKET_NAME, input, limits};

/// Options that apply to every command.
#[derive(Debug, Args)]
pub struct GlobalArgs {
    /// Data directory of the local node [env: ARGOSY_DATA] [default: /var/lib/argosy]
    #[arg(long, global = true, value_name = "DIR", help_heading = "Global options")]
    pub data: Option<PathBuf>,
    /// Connect to a remote node at https://HOST:PORT; repeat to add fallback servers
    #[arg(long, global = true, value_name = "URL", help_heading = "Global options")]
    pub server: Vec<String>,
    /// The CA to trust: a file (DATA/cluster/ca.crt on any node), its fingerprint (sha256:...), or `system`
    #[arg(long, global = true, value_name = "CA", value_parser = TrustSource::parse, help_heading = "Global options")]
    pub ca: Option<TrustSource>,
    /// Read the API token from this file instead of ARGOSY_TOKEN
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    pub token_file: Option<PathBuf>,
    /// Use this connection profile [env: ARGOSY_PROFILE]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub profile: Option<String>,
    /// Output format: table, json or yaml
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT", hide_possible_values = true, help_heading = "Global options")]
    pub output: Format,
    /// The reason for a change, for the history; required if the change needs approval
    #[arg(long, global = true, value_name = "TEXT", help_heading = "Global options")]
    pub reason: Option<String>,
    /// Give users the files that their new folder already has; without this, such a change is refused
    #[arg(long, global = true, help_heading = "Global options")]
    pub adopt_files: bool,
    /// On a node, make a change without the approval that it needs; requires --reason, and raises an alert
    #[arg(long, global = true, help_heading = "Global options")]
    pub emergency_override: bool,
}

pub(super) fn env_var(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

impl GlobalArgs {
    /// Returns the data directory.
    pub fn data_dir(&self) -> PathBuf {
        let configured = self.data.clone().or_else(|| env_var("ARGOSY_DATA").map(PathBuf::from));
        configured.unwrap_or_else(|| PathBuf::from(DEFAULT_DATA_DIR))
    }

    /// Creates a client for the selected target. Flags take precedence over the environment, and a named profile over
    /// the default one.
    pub fn client(&self) -> Result<Client, CliError> {
        let reason = self
            .reason
            .iter()
            .map(|reason| (REASON_HEADER, argosy_util::percent::encode(reason)));
        let headers = reason.chain(self.emergency_override.then(|| (OVERRIDE_HEADER, true.to_string())));
        let change_headers = headers.map(|(name, value)| (name.to_owned(), value)).collect();
        Ok(Client {
            change_headers,
            adopts_files: self.adopt_files.into(),
            ..self.select_target()?
        })
    }

    fn select_target(&self) -> Result<Client, CliError> {
        if !self.server.is_empty() {
            if self.data.is_some() || self.profile.is_some() {
                let message = "only one of --server, --data and --profile can be used";
                return Err(CliError::usage(message));
            }

            let trust = self.ca.as_ref().ok_or_else(|| {
                CliError::usage("--server requires --ca").with_hint(
                    "pass the cluster's CA certificate (DATA/cluster/ca.crt on any node) or the fingerprint \
                 (sha256:...) that `argosy init` printed, or `system` for a publicly trusted certificate",
                )
            })?;
            let token = self
                .token()?
                .map_or_else(|| prompt_required_token(&self.server.join(", ")), Ok)?;
            return remote_client(&self.server, trust, token);
        }

        match self.selected_profile()? {
            Some((store, name)) => {
                let profile = store.get(&name)?;
                self.client_for_profile(&store, &name, &profile)
            }
            None if self.ca.is_some() || self.token_file.is_some() => {
                Err(CliError::usage("--ca and --token-file require --server or a profile"))
            }
            None => Ok(Client::new(
                vec![Endpoint::Socket(self.data_dir().join(SOCKET_NAME))],
                None,
            )),
        }
    }

    /// Returns the selected servers and their CA, and a token that is not the profile's.
    #[cfg(windows)]
    pub fn service_target(&self) -> Result<(Vec<String>, TrustSource, Zeroizing<String>), CliError> {
        let (servers, trust) = match (&self.ca, self.selected_profile()?) {
            (Some(trust), _) if !self.server.is_empty() => (self.server.clone(), trust.clone()),
            (None, Some((store, name))) if self.server.is_empty() => {
                let profile = store.get(&name)?;
                (profile.servers.clone(), store.trust(&profile)?)
            }
            _ => {
                return Err(CliError::usage(
                    "name the cluster with a profile, or with --server and --ca",
                ));
            }
        };
        let token = self.token()?.map_or_else(|| prompt_required_token("the service"), Ok)?;
        Ok((servers, trust, token))
    }

    /// Creates a client for `profile`, whose name is `name`.
    pub fn client_for_profile(&self, store: &ProfileStore, name: &str, profile: &Profile) -> Result<Client, CliError> {
        if self.ca.is_some() {
            return Err(CliError::usage(format!(
                "--ca cannot be used with profile `{name}`, which has its own CA"
            )));
        }
        let token = match self.token()? {
            Some(token) => token,
            None => store.token(profile)?.ok_or_else(|| {
                CliError::usage(format!("profile `{name}` has no session or token")).with_hint("run `argosy login`")
            })?,
        };
        remote_client(&profile.servers, &store.trust(profile)?, token)
    }

    /// Returns the selected profile, or `None` if the local socket is to be used.
    pub(super) fn selected_profile(&self) -> Result<Option<(ProfileStore, String)>, CliError> {
        let store = || ProfileStore::from_env(env_var);
        if let Some(name) = &self.profile {
            if self.data.is_some() {
                return Err(CliError::usage("--profile and --data cannot be used together"));
            }
            return Ok(Some((store()?, name.clone())));
        }
        if self.data.is_some() {
            return Ok(None);
        }
        if let Some(name) = env_var("ARGOSY_PROFILE") {
            return Ok(Some((store()?, name.to_string_lossy().into_owned())));
        }
        match store() {
            Ok(store) if env_var("ARGOSY_DATA").is_none() => Ok(store.load()?.current.map(|name| (store, name))),
            _ => Ok(None),
        }
    }

    fn token(&self) -> Result<Option<Zeroizing<String>>, CliError> {
        if let Some(file) = &self.token_file {
            return input::read_token_file(file).map(Some);
        }
        let token = std::env::var("ARGOSY_TOKEN").map(Zeroizing::new).unwrap_or_default();
        let token = token.trim();
        Ok((!token.is_empty()).then(|| Zeroizing::new(token.to_owned())))
    }
}

fn prompt_required_token(label: &str) -> Result<Zeroizing<String>, CliError> {
    input::prompt_token(label)?.ok_or_else(|| {
        CliError::usage(format!("an API token is required for {label}")).with_hint(
            "set ARGOSY_TOKEN or use --token-file FILE; `argosy administrator token create` on a node creates a token",
        )
    })
}

/// Creates a client for `servers`. It sends no credential if `token` is empty.
pub(crate) fn remote_client(
    servers: &[String],
    trust: &TrustSource,
    token: Zeroizing<String>,
) -> Result<Client, CliError> {
    let tls = trust.read()?.client_config()?;
    Ok(Client::new(
        parse_endpoints(servers)?,
        Some(RemoteConfig { tls, token }),
    ))
}

/// Parses server URLs into endpoints.
pub fn parse_endpoints(servers: &[String]) -> Result<Vec<Endpoint>, CliError> {
    if servers.len() > limits::MAX_SERVERS {
        let message = format!("{} servers exceed the limit of {}", servers.len(), limits::MAX_SERVERS);
        return Err(CliError::usage(message));
    }
    servers.iter().map(|url| Endpoint::from_url(url)).collect()
}
