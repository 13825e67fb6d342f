//! `/api/v1/whoami`: describes the caller, and changes the caller's own password and second factor.
//!
//! Either change ends all of the administrator's sessions, so the response has a new token with the same expiry.

use argosy_api::login::{
    CallerSummary, ChangeOwnPassword, ConfirmTotp, NewSession, OfferTotp, SessionSource, TotpOffer, WhoAmI,
};
use argosy_api::{Problem, ProblemCode};
use argosy_auth::password_policy;
use argosy_auth::totp::{TotpError, TotpSecret, TotpUser};
use argosy_model::catalog::{Actor, AdminSession, AdminUser, Administrator, Transaction, has_file_content};
use argosy_net::sealed;
use argosy_util::error::Message;
use zeroize::Zeroizing;

use super::{admit, no_session, require, start};
use crate::AdminApi;
use crate::changes::propose;
use crate::limits::{ENROLLMENT_WINDOW, MAX_PASSWORD_BYTES};
use crate::request::dispatch::{Call, route};
use crate::routes::Route;
use crate::security::authn::Caller;
use crate::security::session;

const ENROLLMENT_PURPOSE: &str = "administrator enrollment";

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(whoami),
        route(change_password),
        route(offer_secret),
        route(enroll),
    ]
}

pub(super) fn describe(api: &AdminApi, caller: &Caller) -> CallerSummary {
    let view = api.node.view();
    let session = session_of(caller).ok();
    CallerSummary {
        actor: caller.to_string(),
        role: caller.rights.role.into(),
        tenants: caller.tenants().map(|tenants| tenants.iter().cloned().collect()),
        has_tenants: !view.tenants.is_empty(),
        time_zone: view.settings().time_zone,
        has_approval: view.has_approval(),
        file_content: has_file_content(&view, &caller.actor),
        credential: caller.credential_type().to_owned(),
        expires_at: caller.expires_at(&view),
        must_enroll_totp: caller.must_enroll(&view),
        source: session.as_ref().map(|session| match session.user {
            AdminUser::Local { .. } => SessionSource::Local,
            AdminUser::External(_) => SessionSource::Provider,
            AdminUser::Link { .. } => SessionSource::Link,
        }),
        has_password: session.as_ref().is_some_and(|session| session.user.has_password(&view)),
        has_totp: session.is_some_and(|session| session.totp.is_some()),
        node: api.node.name.clone(),
        quorum: api.node.status().quorum,
    }
}

async fn whoami(call: Call, _: WhoAmI) -> Result<CallerSummary, Problem> {
    Ok(describe(&call, &call.caller))
}

fn session_of(caller: &Caller) -> Result<AdminSession, Problem> {
    match &caller.actor {
        Actor::Session(session) => Ok(AdminSession::clone(session)),
        _ => Err(no_session()),
    }
}

/// Returns the caller's session, unless it comes from a link and so has no password or second factor to change.
fn personal_session(caller: &Caller) -> Result<AdminSession, Problem> {
    let session = session_of(caller)?;
    if session.user.is_link() {
        let detail = "this session comes from a one-time link";
        return Err(
            Problem::new(ProblemCode::Invalid, detail).with_hint("sign in with a password or by single sign-on")
        );
    }
    Ok(session)
}

async fn change_password(Call { api, caller, .. }: Call, request: ChangeOwnPassword) -> Result<NewSession, Problem> {
    let session = personal_session(&caller)?;
    let AdminUser::Local { name, .. } = session.user.clone() else {
        let detail = "an identity provider manages this password";
        return Err(Problem::new(ProblemCode::Invalid, detail).with_hint("use the provider to change it"));
    };

    let old = Zeroizing::new(request.passwords.password);
    let new = Zeroizing::new(request.passwords.new_password);
    if new.len() > MAX_PASSWORD_BYTES {
        let rule = format!("must not exceed {MAX_PASSWORD_BYTES} bytes");
        return Err(Problem::invalid("new_password", rule));
    }

    // Approval relies on the issuer of the old password not knowing the new one.
    if *new == *old {
        return Err(Problem::invalid(
            "new_password",
            "must differ from the current password",
        ));
    }
    if let Some(violation) = password_policy::administrator_violation(&new, name.as_str()) {
        return Err(Problem::invalid("new_password", violation));
    }

    let peer = admit(&api, caller.origin, "password").await?;
    let hashed = api.authenticator.hash_administrator_password(&name, old, &new, peer);
    let hash = hashed.await.map_err(|error| {
        super::record_failure(&api, caller.origin, "password", name.as_str(), &error);
        Problem::invalid("password", "was not accepted as the current password")
    })?;

    // The session is bound to the administrator's revision, so the catalog rejects this after a concurrent change.
    let current = api.node.view().administrators.get(&name).cloned();
    let spec = Administrator {
        password: Some(hash),
        ..current.ok_or_else(session::ended)?.spec.clone()
    };
    let transaction = Transaction {
        puts: vec![(name.clone(), spec.into())],
        ..Transaction::default()
    };

    let revision = propose::commit(&api, &caller, transaction).await?;
    super::wait_applied(&api, revision).await?;

    let user = AdminUser::Local { name, revision };
    let (_, body) = start(&api, caller.origin, AdminSession { user, ..session })?;
    Ok(body)
}

/// Returns the caller's session if it is recent, so that a session that is stolen later cannot replace the factor.
fn recent_session(api: &AdminApi, caller: &Caller) -> Result<AdminSession, Problem> {
    let session = personal_session(caller)?;
    if api.node.clock.now().0.saturating_sub(session.started_at.0) > ENROLLMENT_WINDOW.signed_millis() {
        let detail = format!("a second factor can be enrolled only within {ENROLLMENT_WINDOW} of signing in");
        return Err(Problem::new(ProblemCode::Forbidden, detail));
    }
    Ok(session)
}

async fn offer_secret(call: Call, _: OfferTotp) -> Result<TotpOffer, Problem> {
    let session = recent_session(&call, &call.caller)?;
    let secret = TotpSecret::generate().map_err(Problem::internal)?;
    Ok(TotpOffer {
        secret: secret.to_base32().to_string(),
        uri: secret.uri(&session.user.totp_owner()).to_string(),
        enrollment: session::seal(&call, ENROLLMENT_PURPOSE, &(session.id, &secret))?,
    })
}

async fn enroll(
    Call { api, caller, .. }: Call,
    ConfirmTotp { confirmation: given }: ConfirmTotp,
) -> Result<NewSession, Problem> {
    let session = recent_session(&api, &caller)?;

    let password = session
        .user
        .has_password(&api.node.view())
        .then(|| require("password", given.password));
    let password = Zeroizing::new(password.transpose()?.unwrap_or_default());
    let current_code = session
        .totp
        .map(|_| require("current_code", given.current_code))
        .transpose()?;
    let offer = sealed::open::<([u8; 16], TotpSecret)>(&api.secret, ENROLLMENT_PURPOSE, &given.enrollment);
    let offer = offer.filter(|(id, _)| *id == session.id);
    let (_, secret) = offer.ok_or_else(|| Problem::invalid("enrollment", "was not generated for this session"))?;

    let peer = admit(&api, caller.origin, "session").await?;

    // The node commits the enrollment in its own name, so the catalog does not authorize the session again.
    let linearized = api.node.linearize(crate::limits::READ_DEADLINE).await;
    linearized.map_err(|_| to_problem(TotpError::NoQuorum))?;
    let role = session.rights(&api.node.view(), api.node.clock.now());
    role.map_err(|_| session::ended())?;

    let verified = api
        .authenticator
        .reauthenticate_administrator(&session.user, password, current_code, peer);
    verified.await.map_err(|error| {
        super::record_failure(&api, caller.origin, "session", &caller.to_string(), &error);
        let detail = "the password or the current code was not accepted";
        Problem::new(ProblemCode::Invalid, detail).with_hint("each code works once, so wait for the next")
    })?;

    let factors = api.authenticator.second_factors();
    let user = TotpUser::from(&session.user);
    let codes = factors.replace(&user, session.totp, &secret, &given.code, peer).await;
    let codes = codes.map_err(to_problem)?;

    let totp = Some(secret.id());
    let (_, mut body) = start(&api, caller.origin, AdminSession { totp, ..session })?;
    body.recovery_codes = codes.0.to_vec();
    Ok(body)
}

fn to_problem(error: TotpError) -> Problem {
    match error {
        TotpError::WrongCode => Problem::invalid(
            "code",
            Message::hinted("is wrong", "check the key and the clock of the app"),
        ),
        TotpError::NoQuorum | TotpError::Unavailable(_) => Problem::new(ProblemCode::Unavailable, error),
        _ => Problem::new(ProblemCode::Invalid, error),
    }
}
