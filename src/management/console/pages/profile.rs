//! The administrator's own session, password and second factor.

use argosy_api::login::{
    CallerSummary, ChangeOwnPassword, ConfirmTotp, OfferTotp, PasswordChange, SessionSource, TotpConfirmation,
    TotpOffer, WhoAmI,
};
use qrcode::QrCode;
use qrcode::render::svg;

use crate::cookie;
use crate::prelude::*;
use crate::serve::ENROLL;

const PROFILE: &str = "/console/profile";

/// Returns the routes of the profile.
pub fn routes() -> Router {
    Router::new()
        .route(PROFILE, get(show))
        .route("/console/profile/password", post(change_password))
        .route(ENROLL, get(offer_secret).post(enroll))
}

#[derive(Template)]
#[template(path = "sign_in/profile.html")]
struct ProfilePage<'a> {
    ctx: &'a Context,
    user: CallerSummary,
}

async fn show(ctx: Context) -> Result {
    let user = ctx.call(WhoAmI {}).await?;
    render(&ProfilePage { ctx: &ctx, user })
}

async fn change_password(ctx: Context) -> Result {
    let field = |name| ctx.form.get(name);
    if field("new_password") != field("repeated") {
        return Err(Error::invalid("the new passwords differ; type them again"));
    }
    let passwords = PasswordChange {
        password: field("password").to_owned(),
        new_password: field("new_password").to_owned(),
    };
    let session = ctx.call(ChangeOwnPassword { passwords }).await.map_err(reword)?;
    let response = ctx.redirect(
        PROFILE,
        "Your password was changed, and your other sessions have ended.",
    );
    Ok(cookie::SESSION.set(response, &session.token))
}

/// Replaces the API's field names with words.
fn reword(error: Error) -> Error {
    let subject = format!("the {}", error.field().replace('_', " "));
    Error::new(error.status, error.with_subject(&subject))
}

enum Enrollment {
    /// A new secret with its QR code as a `data:` URL, and the caller.
    Offered(TotpOffer, String, Box<CallerSummary>),
    /// The recovery codes, one per line.
    Confirmed(String),
    /// The sign-in was too long ago.
    Refused(Error),
}

#[derive(Template)]
#[template(path = "sign_in/enroll.html")]
struct EnrollPage<'a> {
    ctx: &'a Context,
    state: Enrollment,
}

async fn offer_secret(ctx: Context) -> Result {
    // The API stores nothing until the secret is confirmed.
    let state = match ctx.call(OfferTotp {}).await {
        Ok(offer) => {
            let user = ctx.call(WhoAmI {}).await?;
            let code = QrCode::new(&offer.uri).map_err(Error::internal)?;
            let image = code.render::<svg::Color>().build();
            Enrollment::Offered(offer, format!("data:image/svg+xml,{}", encode(image)), user.into())
        }
        Err(error) => Enrollment::Refused(error),
    };
    render(&EnrollPage { ctx: &ctx, state })
}

async fn enroll(ctx: Context) -> Result {
    let confirmation = TotpConfirmation {
        enrollment: ctx.form.get("enrollment").to_owned(),
        code: ctx.form.get("code").trim().to_owned(),
        password: ctx.form.optional("password"),
        current_code: ctx.form.optional("current_code"),
    };
    let session = ctx.call(ConfirmTotp { confirmation }).await.map_err(reword)?;
    let state = Enrollment::Confirmed(session.recovery_codes.join("\n"));
    let page = render(&EnrollPage { ctx: &ctx, state })?;
    Ok(cookie::SESSION.set(page, &session.token))
}
