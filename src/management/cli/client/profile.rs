//! `argosy profile ...`: manages named connection settings for remote clusters.

use std::path::PathBuf;

use argosy_api::Operation;
use argosy_api::status::{GetLiveness, GetStatus};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::endpoint::{RemoteConfig, RequestError};
use super::profile_store::{Profile, ProfileStore};
use super::target::{GlobalArgs, parse_endpoints};
use super::trust::{self, Fingerprint, TrustAnchor, TrustSource};
use crate::confirm::ConfirmArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, Column};
use crate::{Context, input, limits, parse};

const COLUMNS: &[Column] = &[
    ("NAME", "name"),
    ("CURRENT", "in_use"),
    ("SERVERS", "servers"),
    ("CA", "authority"),
    ("TOKEN", "token"),
];

/// Subcommands of `argosy profile`.
#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// Save servers, a CA and a token as a named profile
    ///
    /// The profile is stored in ~/.config/argosy/profiles.toml and the token in a separate file. Only you can read
    /// them.
    #[command(after_help = "\
This command takes the servers, the CA and the token file from the global options --server, --ca and --token-file.

To get the CA fingerprint, run on any node:
  openssl x509 -noout -fingerprint -sha256 -in /var/lib/argosy/cluster/ca.crt")]
    Add(AddArgs),
    /// List profiles
    List,
    /// Show the name and role with which commands run
    Whoami,
    /// Set the default profile; without one, commands use the local node
    Use {
        /// Name of the profile
        #[arg(value_parser = parse::name, required_unless_present = "none")]
        name: Option<String>,
        /// Clear the default profile
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Remove a profile and its stored token; the token is not revoked
    #[command(alias = "delete")]
    Remove {
        /// Name of the profile
        #[arg(value_parser = parse::name)]
        name: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// Arguments of `argosy profile add`. The servers, CA and token file come from the global options.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Name of the new profile
    #[arg(value_parser = parse::name)]
    name: String,
    /// Pin the CA that the servers currently present; verify its fingerprint out of band
    #[arg(long, conflicts_with = "ca")]
    trust_first_use: bool,
    /// Read the token from the first line of standard input
    #[arg(long, group = "token")]
    token_stdin: bool,
    /// Read the token from this environment variable on each use
    #[arg(long, value_name = "NAME", group = "token")]
    token_env: Option<String>,
    /// Run this command to get the token on each use; it is split at spaces and run without a shell
    #[arg(long, value_name = "COMMAND", group = "token")]
    token_command: Option<String>,
    /// Store no token; sign in with `argosy login` instead
    #[arg(long, group = "token")]
    no_token: bool,
    /// Skip the connection test
    #[arg(long)]
    no_check: bool,
    /// Make this the default profile
    #[arg(long = "use")]
    use_it: bool,
    /// Replace an existing profile with the same name
    #[arg(long)]
    replace: bool,
}

/// Runs a `profile` subcommand.
pub async fn run(global: &GlobalArgs, command: ProfileCommand) -> Result<(), CliError> {
    let open_store = || ProfileStore::from_env(|name| std::env::var_os(name));
    match command {
        ProfileCommand::Add(args) => add(global, &open_store()?, args).await,
        ProfileCommand::Whoami => super::login::whoami(&Context::new(global)?).await,
        ProfileCommand::List => {
            let profiles = open_store()?.load()?;
            let row = |(name, profile): (&String, &Profile)| profile_row(name, profile, profiles.current.as_ref());
            let rows: Vec<_> = profiles.profiles.iter().map(row).collect();
            output::print_rows(global.output, COLUMNS, &rows, &Value::Array(rows.clone()))
        }
        ProfileCommand::Use { name, .. } => {
            let store = open_store()?;
            let mut profiles = store.load()?;
            if let Some(name) = &name {
                store.get(name)?;
            }

            let message = match &name {
                Some(name) => format!("switched to profile `{name}`"),
                None => "default profile cleared; commands use the local node".to_owned(),
            };

            profiles.current = name;
            store.save(&profiles)?;
            output::print_message(global.output, &message, &json!({ "current": profiles.current }))
        }
        ProfileCommand::Remove { name, confirm } => {
            confirm.confirm(&format!("Remove profile `{name}` and its stored token?"))?;
            open_store()?.remove(&name)?;
            output::print_message(
                global.output,
                &format!("profile `{name}` removed"),
                &json!({ "removed": name }),
            )
        }
    }
}

fn profile_row(name: &str, profile: &Profile, current: Option<&String>) -> Value {
    let token = match (&profile.token_file, &profile.token_env, &profile.token_command) {
        _ if profile.session_file.is_some() => "session".to_owned(),
        (Some(_), ..) => "file".to_owned(),
        (_, Some(variable), _) => format!("${variable}"),
        (.., Some(command)) => command.join(" "),
        _ => "none".to_owned(),
    };
    let file = profile.ca_file.as_ref().map(|file| file.display().to_string());
    json!({
        "name": name,
        "in_use": current.is_some_and(|current| current == name),
        "servers": profile.servers,
        "authority": profile.ca_fingerprint.clone().or(file).or(profile.ca_system.then(|| "system".to_owned())),
        "token": token,
    })
}

async fn add(global: &GlobalArgs, store: &ProfileStore, args: AddArgs) -> Result<(), CliError> {
    let name = &args.name;
    let mut profiles = store.load()?;
    if profiles.profiles.contains_key(name) && !args.replace {
        let message = format!("profile `{name}` already exists");
        return Err(CliError::new(Exit::Precondition, message).with_hint("use --replace to overwrite it"));
    }

    if global.server.is_empty() || global.data.is_some() || global.profile.is_some() {
        return Err(CliError::usage(
            "a profile requires at least one --server https://HOST:PORT",
        ));
    }

    let mut profile = Profile {
        servers: global.server.clone(),
        token_env: args.token_env.clone(),
        ..Profile::default()
    };
    parse_endpoints(&profile.servers)?;
    if let Some(command) = &args.token_command {
        let argv: Vec<_> = command.split_whitespace().map(str::to_owned).collect();
        profile.token_command = Some(argv).filter(|argv| !argv.is_empty());
    }

    let anchor = choose_trust_source(global, &args, &profile.servers).await?.read()?;
    let stored_token = token_to_store(global, &args)?;

    if !args.no_check {
        let token = match &stored_token {
            Some(token) => Some(token.clone()),
            None => store.token(&profile)?,
        };
        let remote = RemoteConfig {
            tls: anchor.client_config()?,
            token: token.unwrap_or_default(),
        };
        test_connection(&profile.servers, &remote)
            .await
            .map_err(|error| CliError {
                message: format!(
                    "{}; the profile was not added (use --no-check to skip this test)",
                    error.message
                ),
                ..error
            })?;
    }

    match anchor {
        TrustAnchor::System => profile.ca_system = true,
        TrustAnchor::Pin(pin) => profile.ca_fingerprint = Some(pin.to_string()),
        TrustAnchor::Pem(_, pem) => {
            let file = PathBuf::from(format!("{name}.ca.crt"));
            store.write(&file, &pem)?;
            profile.ca_file = Some(file);
        }
    }

    if let Some(token) = stored_token {
        let file = PathBuf::from(format!("{name}.token"));
        store.write(&file, Zeroizing::new(format!("{}\n", *token)).as_bytes())?;
        profile.token_file = Some(file);
    }

    let previous = profiles.profiles.insert(name.clone(), profile.clone());
    if args.use_it {
        profiles.current = Some(name.clone());
    }
    store.save(&profiles)?;

    // Delete the replaced profile's files that are no longer used, so that no token is left behind.
    if let Some(previous) = previous {
        store.remove_files(&Profile {
            ca_file: previous.ca_file.filter(|file| profile.ca_file.as_ref() != Some(file)),
            token_file: previous
                .token_file
                .filter(|file| profile.token_file.as_ref() != Some(file)),
            session_file: previous.session_file,
            ..Profile::default()
        })?;
    }

    let hint = if args.use_it {
        "it is now the default"
    } else {
        "select it with `argosy profile use` or --profile"
    };
    output::print_message(
        global.output,
        &format!("profile `{name}` added; {hint}"),
        &json!({ "added": name }),
    )
}

/// Returns the trust source for a new profile.
async fn choose_trust_source(global: &GlobalArgs, args: &AddArgs, servers: &[String]) -> Result<TrustSource, CliError> {
    match &global.ca {
        Some(trust) => Ok(trust.clone()),
        None if args.trust_first_use => {
            let fingerprint = fetch_ca_fingerprint(servers).await?;
            eprintln!("The servers present a CA with fingerprint {fingerprint}.");
            eprintln!("Verify this fingerprint on a node; see `argosy profile add --help` for the command.");
            Ok(TrustSource::Pin(fingerprint))
        }
        None => Err(CliError::usage(
            "a profile requires --ca FILE, --ca sha256:..., --ca system or --trust-first-use",
        )),
    }
}

/// Returns the token to store with the profile, or `None` if there is none or it is obtained on each use.
fn token_to_store(global: &GlobalArgs, args: &AddArgs) -> Result<Option<Zeroizing<String>>, CliError> {
    let is_external = args.no_token || args.token_env.is_some() || args.token_command.is_some();
    if global.token_file.is_some() && (is_external || args.token_stdin) {
        return Err(CliError::usage("specify only one token source"));
    }
    if is_external {
        return Ok(None);
    }
    if let Some(file) = &global.token_file {
        return input::read_token_file(file).map(Some);
    }
    if args.token_stdin {
        return input::read_token_stdin().map(Some);
    }
    let token = input::prompt_token(&format!("profile `{}`", args.name))?;
    token.map(Some).ok_or_else(|| {
        CliError::usage("a profile requires a token").with_hint(
            "use --token-stdin, --token-file, --token-env or --token-command, or --no-token to sign in with \
                 `argosy login`",
        )
    })
}

/// Requests the status from each server. Succeeds if at least one responds and none rejects the request.
async fn test_connection(servers: &[String], remote: &RemoteConfig) -> Result<(), CliError> {
    let request = if remote.token.is_empty() {
        GetLiveness {}.to_request()
    } else {
        GetStatus {}.to_request()
    };
    let mut any_responded = false;
    let mut last_error = None;
    for endpoint in parse_endpoints(servers)? {
        match endpoint.send(Some(remote), &request, limits::CONNECT_TIMEOUT).await {
            Ok(_) => any_responded = true,
            Err(RequestError::NotSent(error) | RequestError::NoResponse(error)) => {
                eprintln!("warning: {error}");
                last_error = Some(error);
            }
            Err(RequestError::Rejected(error, _)) => return Err(error),
        }
    }
    match last_error {
        Some(error) if !any_responded => Err(error),
        _ => Ok(()),
    }
}

/// Returns the fingerprint of the CA that the servers present. Fails if they present different ones.
async fn fetch_ca_fingerprint(servers: &[String]) -> Result<Fingerprint, CliError> {
    let request = GetLiveness {}.to_request();
    let mut found: Option<Fingerprint> = None;
    for endpoint in parse_endpoints(servers)? {
        let (tls, recorded) = trust::first_use_config()?;
        // The server is not trusted yet, so do not send a token.
        let remote = RemoteConfig {
            tls,
            token: Zeroizing::default(),
        };
        if let Err(RequestError::NotSent(error)) = endpoint.send(Some(&remote), &request, limits::CONNECT_TIMEOUT).await
        {
            return Err(error);
        }

        let presented = *recorded
            .get()
            .ok_or_else(|| CliError::failed(format!("{endpoint} did not present a certificate")))?;
        if found.is_some_and(|found| found != presented) {
            let message = format!(
                "{endpoint} presents a different CA ({presented}) than the previous servers; specify the CA with --ca"
            );
            return Err(CliError::failed(message));
        }
        found = Some(presented);
    }

    found.ok_or_else(|| CliError::usage("no server is configured"))
}
