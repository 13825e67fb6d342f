//! The wizard for a new AS2 partner, the sheet that it ends with, and the download of receipts.

use argosy_api::audit::{EventFilter, Order, as2_receipt};
use argosy_api::diagnostics::{TestAs2Partner, TestReport};
use argosy_api::field;
use argosy_api::kinds::certificate;
use argosy_api::kinds::certificate::Output;
use argosy_model::catalog::{As2Partner, As2Receipt, Certificate, Service, ServiceKind};
use argosy_model::endpoints::origin;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use super::activity::{find, records};
use super::partners::{browser_host, settings};
use crate::html::{ValueExt, text};
use crate::prelude::*;
use crate::review::{self, Change, Step};

/// Maximum number of certificates and services that are read.
const MAX_OBJECTS: usize = 500;

/// The input of the wizard for each field that the API may reject.
const INPUTS: &[(&str, &str)] = &[
    ("name", "name"),
    ("spec.local_name", "local_name"),
    ("spec.partner_name", "partner_name"),
    ("spec.partner_certificates", "partner_certificates"),
    ("spec.certificates", "certificate"),
    ("spec.url", "url"),
    ("spec.receive.account", "account"),
    ("spec.receive.folder", "folder"),
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/as2-partners/new", get(form).post(create))
        .route("/console/as2-partners/{name}/sheet", get(show).post(test))
        .route("/console/as2-receipts/{id}", get(receipt))
}

/// Returns the URL of the sheet of a partner.
pub fn sheet_url(name: &str) -> String {
    format!("/console/as2-partners/{}/sheet", encode(name))
}

#[derive(Template)]
#[template(path = "as2/new.html")]
struct WizardPage<'a> {
    ctx: &'a Context,
    /// The names of the certificates that are fit for AS2.
    certificates: Vec<String>,
}

async fn form(ctx: Context) -> Result {
    let all = ctx.objects(Kind::Certificate, MAX_OBJECTS).await?.into_iter();
    let fit = all.filter(|one| {
        one.spec.text(field!(Output, algorithm)).starts_with("rsa") && one.spec[field!(Output, renews_at)].is_null()
    });
    let certificates = fit.map(|one| one.name.to_string()).collect();
    render(&WizardPage {
        ctx: &ctx,
        certificates,
    })
}

async fn create(ctx: Context) -> Result {
    let field = |name| ctx.form.trimmed(name);
    let name = &field("name").ok_or_else(|| Error::invalid("enter a name"))?;
    let mut change = Change::new(format!("Create the AS2 partner {name}"), sheet_url(name));
    let own = field("certificate").unwrap_or_else(|| format!("as2-{name}"));
    let spec = json!({
        "local_name": ctx.form.get("local_name").trim(),
        "partner_name": ctx.form.get("partner_name").trim(),
        "certificates": [own],
        "partner_certificates": field("partner_certificates"),
        "url": field("url"),
        "receive": { "account": field("account"), "folder": field("folder").as_deref().unwrap_or("/") },
    });
    change.put(Kind::As2Partner, name, spec, 0);
    if field("certificate").is_none() {
        let host = settings(&ctx).await?.spec.public_host.clone();
        change.put(
            Kind::Certificate,
            &own,
            certificate::for_as2(host.as_deref().unwrap_or(certificate::AS2_HOST)),
            0,
        );
    }
    match review::submit(&ctx, &change).await {
        Ok(Step::Dialog(response)) => Ok(response),
        Ok(Step::Applied(reply)) => review::applied(&change, &reply),
        Err(error) => review::reject(error, INPUTS),
    }
}

#[derive(Template)]
#[template(path = "as2/sheet.html")]
struct SheetPage<'a> {
    ctx: &'a Context,
    partner: Typed<As2Partner>,
    /// Our AS2 URLs. Those with plain HTTP are offered only if there is no other.
    urls: Vec<String>,
    has_https: bool,
    /// Our certificates.
    certificates: Vec<certificate::Output>,
    report: Option<TestReport>,
}

impl SheetPage<'_> {
    /// Returns the label and the value of each line.
    fn facts(&self) -> Vec<(&'static str, String)> {
        let spec = &self.partner.spec;
        let mut facts = Vec::new();
        let send = &spec.send;
        let receive = &spec.receive;
        let protection = |is_signed: bool, is_encrypted: bool| match (is_signed, is_encrypted) {
            (true, true) => "Signed and encrypted",
            (true, false) => "Signed",
            (false, true) => "Encrypted",
            (false, false) => "Neither signed nor encrypted",
        };
        facts.extend([
            ("Our AS2 name", spec.local_name.clone()),
            ("Your AS2 name", spec.partner_name.clone()),
        ]);
        facts.extend(self.urls.iter().map(|url| ("Our URL", url.clone())));
        if let Some(account) = &receive.account {
            facts.push((
                "Your messages, at least",
                protection(receive.require_signature, receive.require_encryption).to_owned(),
            ));
            let weak = if spec.allow_weak_algorithms {
                "; also SHA-1 and 3DES"
            } else {
                ""
            };
            facts.push((
                "We accept",
                format!("SHA-256, SHA-384, SHA-512, AES in CBC or GCM mode, compression and several attachments{weak}"),
            ));
            facts.extend(
                receive
                    .require_login
                    .then(|| ("User name for HTTP", account.to_string())),
            );
        }
        if let Some(url) = &spec.url {
            facts.push(("Your URL", url.clone()));
            facts.push(("Our messages", protection(send.sign, send.encrypt).to_owned()));
            facts.push((
                "We use",
                format!("{}, {}", text(send.digest), text(send.cipher))
                    .to_uppercase()
                    .replace("SHA", "SHA-"),
            ));
            let timing = if send.receipt_url.is_some() {
                "Asynchronous"
            } else {
                "Synchronous"
            };
            facts.extend(
                (send.receipt != As2Receipt::None)
                    .then(|| ("Your receipts", format!("{timing} and {}", text(send.receipt)))),
            );
        }
        facts
    }
}

async fn sheet(ctx: &Context, name: &str, report: Option<TestReport>) -> Result {
    let partner = ctx.read::<As2Partner>(name).await?;
    let host = settings(ctx)
        .await?
        .spec
        .public_host
        .clone()
        .unwrap_or_else(|| browser_host(ctx));
    let services = Typed::<Service>::all(ctx.objects(Kind::Service, MAX_OBJECTS).await?)?;
    let services = services
        .iter()
        .filter(|service| service.spec.enabled && service.spec.http.as2);
    let (secure, plain): (Vec<_>, Vec<_>) = services.partition(|service| service.spec.kind == ServiceKind::Https);
    let has_https = !secure.is_empty();
    let offered = if has_https { secure } else { plain };
    let urls = offered
        .iter()
        .map(|service| origin(&service.spec, &host) + "/as2")
        .collect();
    let mut certificates = Vec::new();
    for own in partner
        .spec
        .certificates
        .iter()
        .chain(&partner.spec.signing_certificate)
    {
        certificates.push(ctx.read::<Certificate>(own.as_str()).await?.spec.computed.clone());
    }
    render(&SheetPage {
        ctx,
        partner,
        urls,
        has_https,
        certificates,
        report,
    })
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    sheet(&ctx, &name, None).await
}

async fn test(ctx: Context, Path(name): Path<String>) -> Result {
    let report = ctx.call(TestAs2Partner { name: name.parse()? }).await?;
    sheet(&ctx, &name, Some(report)).await
}

/// Returns the receipt in the event `id`.
async fn receipt(ctx: Context, Path(id): Path<String>) -> Result {
    let filter = EventFilter {
        id: Some(id),
        ..EventFilter::default()
    };
    let found = records(&find(&ctx, filter, Order::Oldest, first(1)).await?)?;
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"receipt.eml\""),
    ];
    Ok((
        headers,
        found.first().and_then(as2_receipt).ok_or_else(Error::not_found)?,
    )
        .into_response())
}
