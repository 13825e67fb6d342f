//! `argosy login`, `logout` and `whoami`. A session is stored in the selected profile.

mod sso;

use std::io::IsTerminal;

use clap::Args;
use http::Method;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::Client;
use super::profile_store::{Profile, ProfileStore};
use super::target::{GlobalArgs, env_var, remote_client};
use crate::error::CliError;
use crate::{Context, input, output, parse};

/// Arguments of `argosy login`.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// Name of the administrator or directory user [default: $USER]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Prompt for the password, which is the default
    #[arg(long = "password", conflicts_with_all = ["password_stdin", "sso"])]
    _password: bool,
    /// Read the password from the first line of standard input, and any further answers from the following lines
    #[arg(long)]
    password_stdin: bool,
    /// Set a new password after signing in; this ends your other sessions
    #[arg(long)]
    change_password: bool,
    /// Enroll an authenticator app after signing in, replacing the current one; this ends your other sessions
    #[arg(long)]
    enroll_totp: bool,
    /// Sign in with a browser through this OpenID Connect provider
    #[arg(long, value_name = "PROVIDER", value_parser = parse::name,
        conflicts_with_all = ["user", "password_stdin", "change_password"])]
    sso: Option<String>,
    /// Print the sign-on URL without opening a browser
    #[arg(long, requires = "sso")]
    no_browser: bool,
}

/// The profile that holds the session.
struct SessionProfile {
    store: ProfileStore,
    name: String,
    profile: Profile,
}

impl SessionProfile {
    fn select(global: &GlobalArgs) -> Result<Self, CliError> {
        let has_flags = !global.server.is_empty() || global.ca.is_some() || global.token_file.is_some();
        let Some((store, name)) = global.selected_profile()?.filter(|_| !has_flags) else {
            if global.data.is_some() || (!has_flags && env_var("ARGOSY_DATA").is_some()) {
                return Err(CliError::usage(
                    "ARGOSY_DATA or --data selects the local socket, which has no sessions; omit --data, and unset \
                     ARGOSY_DATA or pass --profile NAME",
                ));
            }
            return Err(CliError::usage(
                "a session is stored in a profile, which also names the servers and the CA; create one with `argosy \
                 profile add NAME --server URL --ca FILE --no-token --use`, or select one with --profile",
            ));
        };
        let profile = store.get(&name)?;
        Ok(Self { store, name, profile })
    }

    /// Returns a client that sends `token`, or no credential if it is empty.
    fn client(&self, token: &str) -> Result<Client, CliError> {
        let trust = self.store.trust(&self.profile)?;
        remote_client(&self.profile.servers, &trust, Zeroizing::new(token.to_owned()))
    }

    /// Sends a request that yields a session, and stores the session.
    async fn start_session(&self, token: &str, path: &str, body: &Value) -> Result<Value, CliError> {
        let session = post(&self.client(token)?, path, body).await?;
        self.store.set_session(&self.name, Some(text(&session, "token")))?;
        Ok(session)
    }
}

async fn post(client: &Client, path: &str, body: &Value) -> Result<Value, CliError> {
    let path = format!("/api/v1/{path}");
    Ok(client.send(Method::POST, &path, &[], Some(body)).await?.body)
}

fn text<'a>(value: &'a Value, member: &str) -> &'a str {
    value[member].as_str().unwrap_or_default()
}

/// Runs `argosy login`.
pub async fn login(global: &GlobalArgs, args: LoginArgs) -> Result<(), CliError> {
    let target = SessionProfile::select(global)?;
    let mut request = match &args.sso {
        Some(provider) => sso::obtain_grant(&target, provider, !args.no_browser).await?,
        None => {
            let user = args.user.or_else(|| std::env::var("USER").ok());
            let user = user.ok_or_else(|| CliError::usage("the user is not known; pass --user or --sso"))?;
            let password = input::read_existing_password(args.password_stdin, &user)?;
            json!({ "username": user, "password": password.as_str() })
        }
    };
    let mut session = match target.start_session("", "login", &request).await {
        Err(error) if error.is_problem("code-required") => {
            request["code"] = read_code("Authenticator or recovery code")?.as_str().into();
            target.start_session("", "login", &request).await?
        }
        result => result?,
    };
    if args.enroll_totp || session["must_enroll_totp"] == true {
        session = enroll(&target, &session, &request["password"]).await?;
    }
    if args.change_password {
        let new = input::read_new_password(args.password_stdin, text(&session, "actor"))?;
        let change = json!({ "password": request["password"], "new_password": new.as_str() });
        let changed = target.start_session(text(&session, "token"), "whoami/password", &change);
        session = changed.await?;
        eprintln!("The password was changed.");
    }
    if std::env::var_os("ARGOSY_TOKEN").is_some_and(|token| !token.is_empty()) {
        eprintln!("warning: ARGOSY_TOKEN is set, and commands use it instead of this session");
    }
    if let Some(members) = session.as_object_mut() {
        members.remove("token");
    }
    let message = format!("signed in to profile `{}` as {}", target.name, describe(&session));
    output::print_message(global.output, &message, &session)
}

/// Enrolls an authenticator app, and returns the session that replaces `session`.
async fn enroll(target: &SessionProfile, session: &Value, password: &Value) -> Result<Value, CliError> {
    let token = text(session, "token");
    let offer = post(&target.client(token)?, "whoami/totp", &json!({})).await?;
    eprintln!("Add this key to your authenticator app.");
    if std::io::stderr().is_terminal() {
        eprintln!("{}", argosy_crypto::qr::qr_text(text(&offer, "uri")));
    }
    eprintln!("Key: {}", output::sanitize(text(&offer, "secret")));
    let code = read_code("Code from the app")?;
    let mut request = json!({ "enrollment": offer["enrollment"], "code": code.as_str() });
    if session["has_password"] == true {
        request["password"] = password.clone();
    }
    if session["has_totp"] == true {
        request["current_code"] = read_code("Next code for the old key, or a recovery code")?
            .as_str()
            .into();
    }
    let session = target.start_session(token, "whoami/totp/confirm", &request).await?;
    eprintln!("Store these recovery codes safely. Each works once, and they are not shown again.");
    for code in session["recovery_codes"].as_array().into_iter().flatten() {
        eprintln!("  {}", output::sanitize(code.as_str().unwrap_or_default()));
    }
    Ok(session)
}

fn read_code(label: &str) -> Result<Zeroizing<String>, CliError> {
    if std::io::stdin().is_terminal() {
        eprint!("{label}: ");
    }
    input::read_token_stdin()
        .map_err(|_| CliError::usage("a code is required; pass it on the next line of standard input"))
}

/// Runs `argosy logout`. The stored session is removed even if it cannot be revoked.
pub async fn logout(global: &GlobalArgs) -> Result<(), CliError> {
    let target = SessionProfile::select(global)?;
    let name = &target.name;
    let Some(token) = target.store.session(&target.profile)? else {
        let message = format!("profile `{name}` has no session");
        return output::print_message(global.output, &message, &json!({ "signed_out": false }));
    };
    let revoked = post(&target.client(&token)?, "logout", &json!({})).await;
    target.store.set_session(name, None)?;
    match revoked {
        Err(error) if !error.is_problem("session-ended") => {
            let message = "the session was removed from the profile, but a copy of it may stay valid until it expires";
            Err(CliError::new(error.exit, message).with_source(error))
        }
        _ => {
            let message = format!("signed out of profile `{name}`");
            output::print_message(global.output, &message, &json!({ "signed_out": true }))
        }
    }
}

/// Runs `argosy whoami`.
pub(crate) async fn whoami(context: &Context) -> Result<(), CliError> {
    let caller = context.client.get("/api/v1/whoami").await?.body;
    output::print_message(context.format, &describe(&caller), &caller)
}

fn describe(caller: &Value) -> String {
    let until = caller["expires_at"].as_str().map(|time| format!(" until {time}"));
    let (actor, role) = (text(caller, "actor"), text(caller, "role"));
    format!("{actor} ({role}){}", until.unwrap_or_default())
}
