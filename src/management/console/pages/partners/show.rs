//! The page of a partner, with its test.

use argosy_api::findings::FindingCode;
use argosy_api::partners::{
    Check, CheckResult, FileRoute, GetPartnerStatus, PartnerHealth, PartnerStatus, PartnerTest, PartnerTestOptions,
    TestPartner,
};
use argosy_api::{decode_field, field};
use argosy_model::catalog::{As2Settings, Contact, ObjectKey, Partner, StorageFolder, StoragePath};

use crate::html::label;
use crate::navigation::{form_url, object_url};
use crate::pages::alerts::{Panel, count_open};
use crate::places::{Labels, Places};
use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/partners/{name}", get(show).post(test))
        .route("/console/partners/{name}/enabled", post(set_enabled))
}

pub(super) fn health_tone(health: &PartnerHealth) -> &'static str {
    match health {
        PartnerHealth::Healthy => "ok",
        PartnerHealth::Warning => "warning",
        PartnerHealth::Failing => "danger",
        PartnerHealth::Unused | PartnerHealth::Disabled | PartnerHealth::Unknown => "",
    }
}

pub(super) fn health_label(health: &PartnerHealth) -> String {
    match health {
        PartnerHealth::Unused => "Not used yet".to_owned(),
        other => label(other),
    }
}

/// Returns how many alerts need attention, or else the health as a sentence.
fn health_summary(health: &PartnerHealth, alerts: &[Panel]) -> String {
    let is_enabled = *health != PartnerHealth::Disabled;

    match count_open(alerts) {
        1 if is_enabled => "1 alert needs attention.".to_owned(),
        count @ 2.. if is_enabled => format!("{count} alerts need attention."),
        _ => health.verdict().to_owned(),
    }
}

fn check_tone(check: &Check) -> &'static str {
    match check.result {
        CheckResult::Passed => "ok",
        CheckResult::Warning => "warning",
        CheckResult::Failed => "danger",
        CheckResult::Skipped | CheckResult::Unknown => "",
    }
}

/// Returns the page of an object. For the partner itself, that is its form.
fn link(object: &Open<ObjectKey>) -> String {
    match object.known() {
        Some(key) if key.kind == Kind::Partner => form_url(key.kind, key.name.as_str()),
        Some(key) => object_url(key.kind, key.name.as_str()),
        None => String::new(),
    }
}

fn caption(object: &Open<ObjectKey>) -> String {
    match object.known() {
        Some(key) => format!("{} {}", label(key.kind), key.name),
        None => object.to_string(),
    }
}

/// Returns whether a check is that of a connection, whose own test can trust a host key.
fn is_failed_storage(check: &Check) -> bool {
    check.result == CheckResult::Failed && check.object.known().is_some_and(|key| key.kind == Kind::Storage)
}

#[derive(Template)]
#[template(path = "partners/show.html")]
struct PartnerPage<'a> {
    ctx: &'a Context,
    name: String,
    /// The name, encoded for a query.
    encoded: String,
    href: String,
    edit_url: String,
    company: String,
    notes: String,
    managed_by: Option<String>,
    contacts: Vec<Contact>,
    folders: Vec<StoragePath>,
    is_enabled: bool,
    sends_as2: bool,
    alerts: Vec<Panel>,
    status: PartnerStatus,
    test: Option<PartnerTest>,
    labels: Labels,
}

impl PartnerPage<'_> {
    /// Returns whether deleting the partner would also delete a transfer.
    fn has_own_transfer(&self) -> bool {
        let mut own = self.status.routes.iter().filter(|route| !route.shared);
        own.any(|route| route.object.known().is_some_and(|key| key.kind == Kind::Transfer))
    }

    /// Returns the short name of a source, step or destination.
    fn stage_name(&self, route: &FileRoute, stage: &str) -> String {
        let is_transfer = is_of_transfer(route);
        match route.folders.get(stage) {
            Some(folder) if is_transfer => self.labels.get(&folder.to_string()),
            // The name of the place would repeat that of the partner.
            Some(folder) => folder.path.to_string(),
            None if is_transfer => stage.trim_start_matches("pgp-").to_owned(),
            None => stage.to_owned(),
        }
    }
}

fn is_of_transfer(route: &FileRoute) -> bool {
    route.object.known().is_some_and(|key| key.kind == Kind::Transfer)
}

/// Labels the sources and destinations of the transfers among `routes`.
fn route_labels(places: &Places, routes: &[FileRoute]) -> Labels {
    let transfers = routes.iter().filter(|route| is_of_transfer(route));
    let folders = transfers.flat_map(|route| route.folders.values());
    places.labels(folders.map(ToString::to_string))
}

async fn page(ctx: &Context, name: String, test: Option<PartnerTest>) -> Result {
    let partner = ctx.object(Kind::Partner, &name).await?;
    let mut status = ctx
        .call(GetPartnerStatus {
            name: partner.name.clone(),
        })
        .await?;
    if test.as_ref().is_some_and(PartnerTest::has_failed) && status.health != PartnerHealth::Disabled {
        status.health = PartnerHealth::Failing;
    }

    if let Some(activity) = &mut status.activity {
        let failed = &activity.failed_files;
        activity
            .files_today
            .retain(|file| failed.iter().all(|other| other.id != file.id));
    }

    let places = Places::load(ctx).await;
    let folders: Vec<StorageFolder> = decode_field!(partner.spec, Partner, folders).unwrap_or_default();
    render(&PartnerPage {
        ctx,
        encoded: encode(&name),
        href: object_url(Kind::Partner, &name),
        edit_url: form_url(Kind::Partner, &name),
        name,
        company: decode_field!(partner.spec, Partner, company).unwrap_or_default(),
        notes: decode_field!(partner.spec, Partner, notes).unwrap_or_default(),
        managed_by: partner.managed_by.clone(),
        contacts: decode_field!(partner.spec, Partner, contacts).unwrap_or_default(),
        folders: folders.iter().map(StorageFolder::location).collect(),
        is_enabled: status.health != PartnerHealth::Disabled,
        sends_as2: partner.spec[field!(Partner, as2)][field!(As2Settings, url)].is_string(),
        alerts: Panel::of_alerts(ctx, &status.alerts),
        labels: route_labels(&places, &status.routes),
        status,
        test,
    })
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    page(&ctx, name, None).await
}

async fn test(ctx: Context, Path(name): Path<String>) -> Result {
    let operation = TestPartner {
        name: name.parse()?,
        options: PartnerTestOptions::default(),
    };
    let report = ctx.call(operation).await?;
    page(&ctx, name, Some(report)).await
}

async fn set_enabled(ctx: Context, Path(name): Path<String>) -> Result {
    let enabled = ctx.form.is("enabled", "true");
    let mut reply = ctx
        .patch(Kind::Partner, &name, json!({ "enabled": enabled }), None)
        .await?;

    // The toast is too short for all findings.
    reply.findings.retain(|found| found.code == FindingCode::FilesReleased);
    let mut toast = format!("{} {name}", if enabled { "Enabled" } else { "Disabled" });
    let notes = crate::review::remaining_warnings(&reply);
    if !notes.is_empty() {
        toast = format!("{toast}. {}", notes.join(" "));
    }

    Ok(ctx.redirect(&object_url(Kind::Partner, &name), &toast))
}
