//! Signing in by password, single sign-on or one-time link, and signing out.

use argosy_api::Operation;
use argosy_api::login::{BeginSignOn, ListLoginProviders, Login, LoginCredentials, LoginProviders, Logout, SignOn};
use argosy_util::crypto::{random, sha256};

use crate::cookie;
use crate::prelude::*;
use crate::serve::{SIGN_IN, SIGN_OUT};

const LINK: &str = argosy_api::CONSOLE_LINK_PATH;

/// Returns the routes that need no session.
pub fn routes() -> Router {
    Router::new()
        .route(
            SIGN_IN,
            get(async |ctx: Context| form(&ctx, Step::Password, "").await).post(submit),
        )
        .route(LINK, get(async |ctx: Context| form(&ctx, Step::Link, "").await))
        .route("/console/sign-in/sso", get(finish_sign_on))
        .route("/console/sign-in/sso/{provider}", get(begin_sign_on))
        .route(SIGN_OUT, post(sign_out))
}

/// What the form asks for.
enum Step {
    Password,
    Link,
    /// Only a code, to redeem this grant of a single sign-on.
    Grant(String),
}

#[derive(Template)]
#[template(path = "sign_in/form.html")]
struct SignInPage<'a> {
    ctx: &'a Context,
    step: Step,
    options: LoginProviders,
    needs_code: bool,
    error: &'a str,
}

async fn form(ctx: &Context, step: Step, error: &str) -> Result {
    render(&SignInPage {
        ctx,
        needs_code: matches!(step, Step::Grant(_)) || ctx.form.has("code"),
        step,
        options: ctx.call(ListLoginProviders {}).await?,
        error,
    })
}

async fn submit(ctx: Context) -> Result {
    let field = |name| ctx.form.get(name);
    if ctx.form.has("grant") {
        return redeem(&ctx, field("grant")).await;
    }
    let mut credentials = LoginCredentials::default();
    let step = if ctx.form.has("username") {
        credentials.username = Some(field("username").to_owned());
        credentials.password = Some(field("password").to_owned());
        Step::Password
    } else {
        credentials.link = Some(field("link").to_owned());
        Step::Link
    };
    log_in(&ctx, credentials, step, ctx.query.get("next")).await
}

/// Starts a session and continues at `next`, or shows the form again.
async fn log_in(ctx: &Context, mut credentials: LoginCredentials, step: Step, next: &str) -> Result {
    credentials.code = ctx.form.optional("code").map(|code| code.trim().to_owned());
    let error = match ctx.call(Login { credentials }).await {
        Ok(session) => {
            let response = cookie::SIGN_ON.set(ctx.redirect(local_target(next), ""), "");
            return Ok(cookie::SESSION.set(response, &session.token));
        }
        Err(error) => error,
    };

    let message = match (error.code, &step) {
        (Some(ProblemCode::CodeRequired), _) => {
            let mut options = ctx.call(ListLoginProviders {}).await?;
            options.providers.clear();
            let needs_code = true;
            let error = "";
            return render(&SignInPage {
                ctx,
                step,
                options,
                needs_code,
                error,
            });
        }
        (Some(ProblemCode::SignInFailed), Step::Password) => "The name, password or code is wrong.".to_owned(),
        (Some(ProblemCode::SignInFailed), Step::Grant(_)) => {
            "The code is wrong, or the sign-on has expired.".to_owned()
        }
        _ => crate::html::capitalize(&error),
    };

    Ok((error.status, form(ctx, step, &message).await).into_response())
}

/// Returns `next` if it is a page of the console, so that a crafted address cannot lead to another site.
pub(super) fn local_target(next: &str) -> &str {
    let is_local = next.starts_with("/console/") && next.bytes().all(|byte| byte.is_ascii_graphic());
    if is_local { next } else { "/console" }
}

/// Stores a verifier in the browser. The API returns a grant that is of no use without it.
async fn begin_sign_on(ctx: Context, Path(provider): Path<String>) -> Result {
    let verifier = random::<32>().map_err(Error::internal)?;
    let verifier = hex::encode(verifier);
    let challenge = hex::encode(sha256(verifier.as_bytes()));
    let sign_on = SignOn {
        provider: provider.parse()?,
        port: None,
        challenge,
    };
    let location = BeginSignOn { sign_on }.to_request().target;
    let state = format!("{verifier} {}", local_target(ctx.query.get("next")));
    Ok(cookie::SIGN_ON.set(ctx.redirect(&location, ""), &state))
}

async fn finish_sign_on(ctx: Context) -> Result {
    redeem(&ctx, ctx.query.get("grant")).await
}

async fn redeem(ctx: &Context, grant: &str) -> Result {
    let state = cookie::SIGN_ON.get(&ctx.headers).unwrap_or_default();
    let (verifier, next) = match state.split_once(' ') {
        Some((verifier, next)) if !grant.is_empty() => (verifier, next),
        _ => {
            let message =
                "The single sign-on failed. An administrator finds the reason in the event admin-login-failed.";
            return Ok((StatusCode::UNAUTHORIZED, form(ctx, Step::Password, message).await).into_response());
        }
    };
    let credentials = LoginCredentials {
        grant: Some(grant.to_owned()),
        verifier: Some(verifier.to_owned()),
        ..LoginCredentials::default()
    };
    log_in(ctx, credentials, Step::Grant(grant.to_owned()), next).await
}

async fn sign_out(ctx: Context) -> Response {
    let toast = match ctx.call(Logout {}).await {
        Err(error) if ctx.token.is_some() && error.status != StatusCode::UNAUTHORIZED => {
            format!("This browser is signed out, but the session could not be revoked: {error}")
        }
        _ => "You are signed out.".to_owned(),
    };
    cookie::SESSION.set(ctx.redirect(SIGN_IN, &toast), "")
}
