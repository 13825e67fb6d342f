//! `argosy login`, `logout` and `profile whoami`. A session is stored in the selected profile.

mod sso;

use std::io::IsTerminal;

use argosy_api::login::{
    CallerSummary, ChangeOwnPassword, ConfirmTotp, Login, LoginCredentials, Logout, NewSession, OfferTotp,
    PasswordChange, TotpConfirmation, WhoAmI,
};
use argosy_api::{Operation, ProblemCode};
use argosy_model::ids::Name;
use clap::Args;
use serde_json::json;
use zeroize::Zeroizing;

use super::Client;
use super::profile_store::{Profile, ProfileStore};
use super::target::{GlobalArgs, env_var, remote_client};
use crate::error::CliError;
use crate::{Context, input, output};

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
    #[arg(long, value_name = "PROVIDER", 
        conflicts_with_all = ["user", "password_stdin", "change_password"])]
    sso: Option<Name>,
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
        let selected = global.selected_profile()?;
        let profile = if has_flags { None } else { selected };
        let Some((store, name)) = profile else {
            if global.data.is_some() || (!has_flags && env_var("ARGOSY_DATA").is_some()) {
                return Err(
                    CliError::usage("ARGOSY_DATA or --data selects the local socket, which has no sessions")
                        .with_hint("omit --data, and unset ARGOSY_DATA or pass --profile NAME"),
                );
            }
            return Err(
                CliError::usage("a session is stored in a profile, which also names the servers and the CA").with_hint(
                    "create one with `argosy profile add NAME --server URL --ca FILE --no-token --use`, or select \
                 one with --profile",
                ),
            );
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
    async fn start_session(
        &self,
        token: &str,
        operation: impl Operation<Response = NewSession>,
    ) -> Result<NewSession, CliError> {
        let session = self.client(token)?.call(operation).await?.value;
        self.store.set_session(&self.name, Some(&session.token))?;
        Ok(session)
    }
}

/// Runs `argosy login`.
pub async fn login(global: &GlobalArgs, args: LoginArgs) -> Result<(), CliError> {
    let target = SessionProfile::select(global)?;
    let mut credentials = match &args.sso {
        Some(provider) => sso::obtain_grant(&target, provider, !args.no_browser).await?,
        None => {
            let user = args.user.or_else(|| std::env::var("USER").ok());
            let user =
                user.ok_or_else(|| CliError::usage("the user is not known").with_hint("pass --user or --sso"))?;
            let password = input::read_existing_password(args.password_stdin, &user)?;
            LoginCredentials {
                username: Some(user),
                password: Some(password.to_string()),
                ..LoginCredentials::default()
            }
        }
    };

    let password = credentials.password.clone();
    let sign_in = |credentials| target.start_session("", Login { credentials });
    let mut session = match sign_in(credentials.clone()).await {
        Err(error) if error.code == Some(ProblemCode::CodeRequired) => {
            credentials.code = Some(read_code("Authenticator or recovery code")?);
            sign_in(credentials).await?
        }
        result => result?,
    };

    if args.enroll_totp || session.caller.must_enroll_totp {
        session = enroll(&target, &session, password.clone()).await?;
    }

    if args.change_password {
        let passwords = PasswordChange {
            password: password.unwrap_or_default(),
            new_password: input::read_new_password(args.password_stdin, &session.caller.actor)?.to_string(),
        };
        session = target
            .start_session(&session.token, ChangeOwnPassword { passwords })
            .await?;
        eprintln!("The password was changed.");
    }

    if std::env::var_os("ARGOSY_TOKEN").is_some_and(|token| !token.is_empty()) {
        eprintln!("warning: ARGOSY_TOKEN is set, and commands use it instead of this session");
    }

    let mut document = json!(session.caller);
    if !session.recovery_codes.is_empty() {
        document[field!(NewSession, recovery_codes)] = session.recovery_codes.into();
    }
    let message = format!(
        "signed in to profile `{}` as {}",
        target.name,
        describe(&session.caller)
    );
    output::print_message(global.output, &message, &document)
}

/// Enrolls an authenticator app, and returns the session that replaces `session`.
async fn enroll(
    target: &SessionProfile,
    session: &NewSession,
    password: Option<String>,
) -> Result<NewSession, CliError> {
    let NewSession { caller, token, .. } = session;
    let offer = target.client(token)?.call(OfferTotp {}).await?.value;

    eprintln!("Add this key to your authenticator app.");
    if std::io::stderr().is_terminal() {
        eprintln!("{}", argosy_crypto::qr::qr_text(&offer.uri));
    }
    eprintln!("Key: {}", output::sanitize(&offer.secret));

    let read_current = || read_code("Next code for the old key, or a recovery code");
    let confirmation = TotpConfirmation {
        enrollment: offer.enrollment,
        code: read_code("Code from the app")?,
        password: if caller.has_password { password } else { None },
        current_code: caller.has_totp.then(read_current).transpose()?,
    };
    let session = target.start_session(token, ConfirmTotp { confirmation }).await?;

    eprintln!("Store these recovery codes safely. Each works once, and they are not shown again.");
    for code in &session.recovery_codes {
        eprintln!("  {}", output::sanitize(code));
    }

    Ok(session)
}

fn read_code(label: &str) -> Result<String, CliError> {
    if std::io::stdin().is_terminal() {
        eprint!("{label}: ");
    }
    input::read_token_stdin()
        .map(|code| code.to_string())
        .map_err(|_| CliError::usage("a code is required").with_hint("pass it on the next line of standard input"))
}

/// Runs `argosy logout`. The stored session is removed even if it cannot be revoked.
pub async fn logout(global: &GlobalArgs) -> Result<(), CliError> {
    let target = SessionProfile::select(global)?;
    let name = &target.name;
    let Some(token) = target.store.session(&target.profile)? else {
        let message = format!("profile `{name}` has no session");
        return output::print_message(global.output, &message, &json!({ "signed_out": false }));
    };
    let revoked = target.client(&token)?.call(Logout {}).await;
    target.store.set_session(name, None)?;
    match revoked {
        Err(error) if error.code != Some(ProblemCode::SessionEnded) => {
            let message = "the session was removed from the profile, but a copy of it may stay valid until it expires";
            Err(CliError::new(error.exit, message).with_source(error))
        }
        _ => {
            let message = format!("signed out of profile `{name}`");
            output::print_message(global.output, &message, &json!({ "signed_out": true }))
        }
    }
}

/// Runs `argosy profile whoami`.
pub(crate) async fn whoami(context: &Context) -> Result<(), CliError> {
    let caller = context.call(WhoAmI {}).await?;
    context.print(&describe(&caller), &caller.json)
}

fn describe(caller: &CallerSummary) -> String {
    let until = caller.expires_at.map(|time| format!(" until {}", time.to_rfc3339()));
    let tenants = caller.tenants.as_ref().map(|tenants| match &tenants[..] {
        [] => " of no tenant".to_owned(),
        _ => format!(
            " of {}",
            argosy_util::text::enumerate(tenants.iter().map(|name| name.as_str()))
        ),
    });
    format!(
        "{} ({}{}){}",
        caller.actor,
        caller.role,
        tenants.unwrap_or_default(),
        until.unwrap_or_default()
    )
}
