//! What happens around every page: the CSRF check, the session, the form, error pages and security headers.

use std::sync::Arc;
use std::time::Duration;

use argosy_api::csv_import::CsvConverter;
use argosy_api::login::WhoAmI;
use argosy_events::party::{self, Party, SharedLimit, SharedPermit};
use argosy_model::catalog::Rights;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use http::request::Parts;
use http::{HeaderValue, Method, header};
use tower::ServiceExt;

use crate::places::PlaceCache;
use crate::prelude::*;
use crate::{assets, cookie, pages};

/// Maximum size of a form, in bytes.
const MAX_FORM_BYTES: usize = 2 * 1024 * 1024;
/// Maximum size of a form that needs no session, in bytes.
const MAX_PUBLIC_FORM_BYTES: usize = 16 * 1024;
/// Maximum number of forms in progress, of which administrators other than owners can use three quarters.
const MAX_FORMS: usize = 256;
/// Maximum number of those for one party.
const MAX_FORMS_PER_PARTY: usize = 8;
/// Time limit for receiving a form.
const FORM_DEADLINE: Duration = Duration::from_secs(30);
/// The sidebar counts the changes that wait for approval up to this number.
pub const MAX_COUNTED_APPROVALS: usize = 20;

/// The pages at and below this path need no session.
pub const SIGN_IN: &str = "/console/sign-in";
/// Signing out also works for a session that the API rejects at present.
pub const SIGN_OUT: &str = "/console/sign-out";
/// The only page for an administrator who must enroll a second factor.
pub const ENROLL: &str = "/console/profile/totp";

const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would omit the origin from forms, and the CSRF check needs it.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

/// Returns a router that serves the console at `/` and under `/console`, and passes all other requests to `api`.
/// `convert_csv` serves the import of partners.
pub fn router(api: Router, convert_csv: CsvConverter) -> Router {
    let pages = pages::routes().fallback(async || Error::not_found());
    let forms = Arc::new(SharedLimit::new(MAX_FORMS, MAX_FORMS_PER_PARTY));
    let places = PlaceCache::default();
    // A fallback adds no path parameters to the request's extensions, which the API's router would take for its own.
    Router::new().fallback(move |mut request: Request| {
        request.extensions_mut().insert(places.clone());
        request.extensions_mut().insert(convert_csv);
        dispatch(api.clone(), pages.clone(), forms.clone(), request)
    })
}

async fn dispatch(api: Router, pages: Router, forms: Arc<SharedLimit>, request: Request) -> Response {
    if request.uri().path() != "/" && !is_within(request.uri().path(), "/console") {
        return api.oneshot(request).await.into_response();
    }
    let (parts, body) = request.into_parts();
    let mut ctx = Context::new(api, &parts);
    let mut response = run(&mut ctx, pages, &forms, parts, body).await.into_response();
    if let Some(error) = response.extensions_mut().remove::<Error>() {
        response = error_page(&ctx, &error);
    }
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if ctx.toast().is_some() && content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html")) {
        response = cookie::TOAST.set(response, "");
    }
    for (name, value) in SECURITY_HEADERS {
        response
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

async fn run(ctx: &mut Context, pages: Router, forms: &SharedLimit, mut parts: Parts, body: Body) -> Result {
    let path = parts.uri.path();
    let is_read = matches!(parts.method, Method::GET | Method::HEAD);

    if !is_read && !is_same_origin(ctx) {
        let detail = "the request did not come from a page of this console; reload the page and try again";
        return Err(Error::new(StatusCode::FORBIDDEN, detail));
    }

    if let Some(asset) = path.strip_prefix(assets::PREFIX) {
        return assets::serve(asset);
    }
    if matches!(path, "/" | "/console/") {
        return Ok(ctx.redirect("/console", ""));
    }

    let is_public = is_within(path, SIGN_IN) || path == SIGN_OUT;
    if !is_public {
        let caller = match ctx.call(WhoAmI {}).await {
            Err(error) if error.status == StatusCode::UNAUTHORIZED => return Ok(to_sign_in(ctx, is_read)),
            caller => caller?,
        };
        if caller.must_enroll_totp && path != ENROLL {
            return Ok(ctx.redirect(ENROLL, ""));
        }

        ctx.rights = Rights {
            role: caller.role.known().copied().unwrap_or(AdminRole::Viewer),
            tenants: caller.tenants.map(FromIterator::from_iter),
        };
        ctx.has_tenants = caller.has_tenants;
        ctx.zone = jiff::tz::TimeZone::get(&caller.time_zone).unwrap_or(jiff::tz::TimeZone::UTC);
        ctx.has_approval = caller.has_approval;
        ctx.has_file_content = caller.file_content;
        ctx.actor = caller.actor;
        ctx.node = caller.node;
        ctx.quorum = caller.quorum;

        if ctx.has_approval && !ctx.is_script() {
            let waiting = pages::approvals::pending(ctx, MAX_COUNTED_APPROVALS).await;
            ctx.waiting_approvals = waiting.map_or(0, |requests| requests.len());
        }
    }

    let _place = match Party::of(&ctx.actor, &ctx.rights) {
        Some(party) if !is_read && !is_public => Some(admit_form(forms, party.for_role(ctx.rights.role)).await?),
        _ => None,
    };
    let mut content = Body::empty();
    if path == pages::folders::UPLOAD {
        // The API limits the content of a file.
        content = body;
    } else if !is_read {
        let max_bytes = if is_public {
            MAX_PUBLIC_FORM_BYTES
        } else {
            MAX_FORM_BYTES
        };
        ctx.form = read_form(body, max_bytes).await?;
        crate::carried_form::unpack(ctx)?;
    }

    parts.extensions.insert(ctx.clone());
    Ok(pages.oneshot(Request::from_parts(parts, content)).await.into_response())
}

/// Waits until `party` may have one more form in memory.
async fn admit_form(forms: &SharedLimit, party: Party) -> Result<SharedPermit> {
    let place = tokio::time::timeout(FORM_DEADLINE, party::scope(Some(party), forms.acquire())).await;
    place.map_err(|_| {
        Error::new(
            StatusCode::TOO_MANY_REQUESTS,
            "Too many forms are being sent at once. Try again.",
        )
    })
}

fn is_within(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether the browser states that a page of this origin sent the request. Pages cannot set either header.
/// `SameSite` alone would not do, because the web client on another port of this host is the same site.
fn is_same_origin(ctx: &Context) -> bool {
    match (ctx.headers.get("sec-fetch-site"), ctx.headers.get(header::ORIGIN)) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => *origin == format!("https://{}", ctx.host()),
        (None, None) => false,
    }
}

fn to_sign_in(ctx: &Context, is_read: bool) -> Response {
    let is_page = is_read && !ctx.is_script() && ctx.here() != "/console";
    let location = url(SIGN_IN, &[("next", if is_page { ctx.here() } else { "" })]);
    match ctx.token {
        // A rejected token counts as a failed login, so the browser must not send it again.
        Some(_) => cookie::SESSION.set(ctx.redirect(&location, "Your session has ended. Sign in again."), ""),
        None => ctx.redirect(&location, ""),
    }
}

async fn read_form(body: Body, max_bytes: usize) -> Result<Fields> {
    let read = tokio::time::timeout(FORM_DEADLINE, to_bytes(body, max_bytes)).await;
    let read = read.map_err(|_| Error::new(StatusCode::REQUEST_TIMEOUT, "the form arrived too slowly; try again"))?;
    let too_large = format!("the form is incomplete or larger than {} KiB", max_bytes / 1024);
    let bytes = read.map_err(|_| Error::new(StatusCode::PAYLOAD_TOO_LARGE, too_large))?;
    Ok(Fields::parse(&String::from_utf8_lossy(&bytes)))
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    ctx: &'a Context,
    error: &'a Error,
}

fn error_page(ctx: &Context, error: &Error) -> Response {
    if error.status == StatusCode::INTERNAL_SERVER_ERROR {
        tracing::error!(%error, page = ctx.uri.path(), "failed to serve a console page");
    }
    if let Some(response) = pages::approvals::interrupt(ctx, error) {
        return response.into_response();
    }
    if ctx.is_script() {
        // `console.js` shows the text as a toast, and the page keeps its content.
        let headers = [("argosy-error", "true")];
        return (error.status, headers, crate::html::sentence(error)).into_response();
    }
    (error.status, render(&ErrorPage { ctx, error })).into_response()
}
