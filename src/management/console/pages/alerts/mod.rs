//! Shows why files do not move. The overview and the pages of a file, a partner and a transfer share [`Panel`].

mod actions;
pub mod remedies;

use argosy_api::alerts::{Alert, AlertFile, AlertState, Cause, Explanation};
use argosy_api::files::TrackedFile;
use argosy_model::catalog::{ObjectKey, StoragePath};

pub use self::actions::routes;
use self::remedies::Button;
use crate::html::{self, capitalize};
use crate::navigation::object_url;
use crate::prelude::*;

/// A longer list of files is folded.
const MAX_UNFOLDED_FILES: usize = 3;

/// An explanation, with the remedies that the role may use.
#[derive(Template)]
#[template(path = "alerts/panel.html")]
pub struct Panel {
    /// The ID of the element.
    id: String,
    tone: &'static str,
    /// Whether it is an alert that may still end without a person.
    is_waiting: bool,
    explanation: Explanation,
    links: Vec<Link>,
    buttons: Vec<Button>,
    /// The number of affected files, if the summary does not give it.
    affected: u64,
    /// The named files, if several are affected.
    files: Vec<FileRow>,
    /// The number of further files.
    unnamed: u64,
}

/// A link to a related page.
struct Link {
    label: String,
    href: String,
}

/// One of the files of an alert, with its own remedies.
struct FileRow {
    location: String,
    key: Option<String>,
    href: Option<String>,
    buttons: Vec<Button>,
}

impl Panel {
    /// Explains an alert.
    pub fn of_alert(ctx: &Context, alert: &Alert) -> Self {
        let only_file = if alert.count <= 1 { alert.files.first() } else { None };
        let listed: &[AlertFile] = if only_file.is_some() { &[] } else { &alert.files };

        let files = listed.iter().map(|file| FileRow {
            location: file.location.to_string(),
            key: file.key.clone(),
            href: file_page(ctx, file),
            buttons: remedies::of_listed_file(ctx, &alert.explanation, file),
        });

        let is_waiting = alert.state == AlertState::Waiting;
        let tone = if is_waiting {
            "info"
        } else if alert.cause <= Cause::Misconfigured {
            "danger"
        } else {
            "warning"
        };

        Self {
            id: format!("alert-{}", alert.id),
            tone,
            is_waiting,
            explanation: alert.explanation.clone(),
            links: links(ctx, alert, only_file),
            buttons: remedies::of_alert(ctx, &alert.explanation, only_file),
            affected: if alert.cause.is_outage() { alert.count } else { 0 },
            files: files.collect(),
            unnamed: alert.count.saturating_sub(listed.len() as u64),
        }
    }

    /// Explains each of `alerts`.
    pub fn of_alerts(ctx: &Context, alerts: &[Alert]) -> Vec<Self> {
        alerts.iter().map(|alert| Self::of_alert(ctx, alert)).collect()
    }

    /// Explains a file, unless it is done.
    pub fn of_file(ctx: &Context, file: &TrackedFile) -> Option<Self> {
        let explanation = file.explanation.as_ref()?;
        Some(Self {
            id: "explanation".to_owned(),
            tone: if explanation.alert.is_some() { "warning" } else { "info" },
            is_waiting: false,
            explanation: explanation.clone(),
            links: Vec::new(),
            buttons: remedies::of_tracked_file(ctx, explanation, file),
            affected: 0,
            files: Vec::new(),
            unnamed: 0,
        })
    }

    /// Returns the start of the error, if the remedy depends on it, as on the filter that a name does not match.
    fn reason(&self) -> Option<String> {
        // The summary of a fault in the configuration is its error.
        let is_summarized = |cause: Cause| cause.is_outage() || cause == Cause::Misconfigured;
        if self.explanation.cause.is_some_and(is_summarized) {
            return None;
        }

        self.explanation.detail.as_ref().map(html::cause)
    }

    /// Returns the error, unless [`Self::reason`] has all of it.
    fn details(&self) -> Option<&str> {
        let detail = self.explanation.detail.as_deref()?;
        (self.reason() != Some(capitalize(detail))).then_some(detail)
    }

    fn unfolds_files(&self) -> bool {
        self.files.len() <= MAX_UNFOLDED_FILES
    }
}

/// Returns whether one of `panels` needs a person.
pub fn any_open(panels: &[Panel]) -> bool {
    panels.iter().any(|panel| !panel.is_waiting)
}

/// Returns the number of `panels` whose alerts need a person.
pub fn count_open(panels: &[Panel]) -> usize {
    panels.iter().filter(|panel| !panel.is_waiting).count()
}

/// Returns the links to the partner, the subject and the only file of an alert, except one to the requested page.
fn links(ctx: &Context, alert: &Alert, only_file: Option<&AlertFile>) -> Vec<Link> {
    let partner = alert.partner.as_ref().map(|name| ObjectKey::new(Kind::Partner, name));
    let mut objects = Vec::from_iter(partner.iter().chain(alert.subject.known()));
    objects.dedup();

    let mut links = Vec::from_iter(objects.into_iter().map(|object| Link {
        label: format!("{} {}", html::label(object.kind), object.name),
        href: object_url(object.kind, object.name.as_str()),
    }));
    if let Some(file) = only_file
        && let Some(href) = file_page(ctx, file)
    {
        let label = file_name(&file.location);
        links.push(Link { label, href });
    }

    links.retain(|link| link.href != ctx.uri.path());
    links
}

/// Returns the URL of a file's page, if it has one that the role can open.
fn file_page(ctx: &Context, file: &AlertFile) -> Option<String> {
    let id = file.id.as_ref()?;
    ctx.is_auditor().then(|| super::files::href(id))
}

fn file_name(location: &StoragePath) -> String {
    String::from_utf8_lossy(location.path.file_name().unwrap_or_default()).into_owned()
}
