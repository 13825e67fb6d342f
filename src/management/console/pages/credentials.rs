//! The buttons that rotate a token or renew a certificate, and the form for a certificate signing request.

use argosy_api::changes::{Changed, Planned};
use argosy_api::credentials::{
    RenewCertificate, RenewalOptions, RequestCertificate, RotateApiToken, RotateGateway, SigningOptions,
};
use argosy_api::options::DryRun;
use argosy_model::catalog::CertificateSubject;

use crate::api::write_options;
use crate::navigation::object_url;
use crate::prelude::*;
use crate::review::{self, Change, Review};

/// The value of the field `confirm`. An action does not depend on the state in which it was reviewed.
const CONFIRMATION: &str = "action";

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/api-tokens/{name}/rotate", post(rotate_api_token))
        .route("/console/gateways/{name}/rotate", post(rotate_gateway))
        .route("/console/certificates/{name}/renew", post(renew))
        .route("/console/signing-request", get(request_form).post(request))
}

pub(super) fn is_dry_run(ctx: &Context) -> bool {
    !ctx.form.is("confirm", CONFIRMATION)
}

/// Responds with the dialog that asks for confirmation after a dry run, and otherwise with the result.
pub(super) fn respond(change: &Change, reply: Changed<Planned>) -> Result {
    if !reply.details.dry_run {
        return review::applied(change, &reply);
    }
    render(&Review::of_action(change, CONFIRMATION, reply.details))
}

async fn rotate_api_token(ctx: Context, Path(name): Path<String>) -> Result {
    let dry_run = is_dry_run(&ctx);
    let operation = RotateApiToken {
        name: name.parse()?,
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        preconditions: Default::default(),
    };
    let mut change = Change::new(
        format!("Replace the secret of {name}"),
        object_url(Kind::ApiToken, &name),
    );
    change.verb = "Replace";
    change.notice = "The current secret stops working at once.";
    respond(&change, ctx.call(operation).await?)
}

async fn rotate_gateway(ctx: Context, Path(name): Path<String>) -> Result {
    let dry_run = is_dry_run(&ctx);
    let operation = RotateGateway {
        name: name.parse()?,
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        preconditions: Default::default(),
    };
    let mut change = Change::new(
        format!("Generate a new token for {name}"),
        object_url(Kind::Gateway, &name),
    );
    change.verb = "Generate";
    change.notice = "The gateway is cut off until it is enrolled with the new token.";
    respond(&change, ctx.call(operation).await?)
}

async fn renew(ctx: Context, Path(name): Path<String>) -> Result {
    let dry_run = is_dry_run(&ctx);
    let new_key = ctx.form.has("new_key");
    let operation = RenewCertificate {
        name: name.parse()?,
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        preconditions: Default::default(),
        options: RenewalOptions { new_key },
    };
    let mut change = Change::new(
        format!("Renew certificate {name}"),
        object_url(Kind::Certificate, &name),
    );
    change.verb = "Renew";
    change.notice = if new_key {
        "Clients that pin the key or the fingerprint must be updated."
    } else {
        "The key stays the same, but the fingerprint changes."
    };
    respond(&change, ctx.call(operation).await?)
}

#[derive(Template)]
#[template(path = "resources/signing_request.html")]
struct RequestForm<'a> {
    ctx: &'a Context,
}

async fn request_form(ctx: Context) -> Result {
    render(&RequestForm { ctx: &ctx })
}

async fn request(ctx: Context) -> Result {
    let dry_run = is_dry_run(&ctx);
    let form = &ctx.form;
    let name = form.get("name").trim();

    let names = form.get("names").split([',', ' ']).filter(|name| !name.is_empty());
    let subject = CertificateSubject {
        names: names.map(str::to_owned).collect(),
        common_name: form.trimmed("common_name"),
        organization: form.trimmed("organization"),
        organizational_unit: form.trimmed("organizational_unit"),
        locality: form.trimmed("locality"),
        state: form.trimmed("state"),
        country: form.trimmed("country"),
    };

    let operation = RequestCertificate {
        name: name.parse()?,
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        preconditions: Default::default(),
        options: SigningOptions {
            subject,
            algorithm: form.trimmed("algorithm"),
        },
    };

    let mut change = Change::new(
        format!("Generate a signing request for {name}"),
        object_url(Kind::Certificate, name),
    );
    change.verb = "Generate";

    match ctx.call(operation).await {
        Ok(reply) => respond(&change, reply),
        Err(error) => review::reject(error, &[("subject.names", "names"), ("subject.country", "country")]),
    }
}
