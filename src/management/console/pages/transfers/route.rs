//! Describes the route of a transfer in words: its source, its steps and its destinations.

use argosy_api::transfers::TransferReport;
use argosy_model::catalog::{AfterDelivery, Step, Storage, Transfer, TransferDestination};

use crate::html::text;
use crate::places::{Labels, Places};
use crate::prelude::*;

/// The source or a destination.
pub struct Endpoint {
    /// Such as `Acme`.
    pub label: String,
    /// The storage and the folder.
    pub location: String,
    /// The patterns of the files that it takes, or nothing.
    pub patterns: String,
    /// Why it is unavailable.
    pub error: Option<String>,
    /// Its storage, if that is a server which the administrator can test.
    pub server: Option<String>,
    /// The steps after the source, or before a destination.
    pub steps: Vec<StepSummary>,
    /// The index of a destination, as the form of a step takes it. It is empty for the source.
    pub index: String,
}

/// A step in words.
pub struct StepSummary {
    pub title: &'static str,
    pub detail: String,
}

/// The route with its state.
pub struct Route {
    pub source: Endpoint,
    pub destinations: Vec<Endpoint>,
}

impl Route {
    /// Describes `transfer`, with the errors in `report`.
    pub async fn load(ctx: &Context, transfer: &Transfer, report: &TransferReport) -> Self {
        let labels = Places::load(ctx).await.labels(locations(transfer));
        let from = &transfer.source;
        let source = Endpoint {
            server: testable_server(ctx, from.storage.as_str()).await,
            label: labels.get(&source_location(transfer)),
            location: source_location(transfer),
            patterns: text(Vec::from_iter(from.include.iter().map(ToString::to_string))),
            error: report.source_error.clone(),
            steps: transfer.steps.iter().map(summarize).collect(),
            index: String::new(),
        };

        let mut destinations = Vec::new();
        for (index, to) in transfer.destinations.iter().enumerate() {
            let server = match &to.storage {
                Some(storage) => testable_server(ctx, storage.as_str()).await,
                None => None,
            };
            destinations.push(Endpoint {
                server,
                label: labels.get(&destination_location(to)),
                location: to.label(),
                patterns: text(Vec::from_iter(to.include.iter().map(ToString::to_string))),
                error: report.destination_errors.get(&to.label()).cloned(),
                steps: to.steps.iter().map(summarize).collect(),
                index: index.to_string(),
            });
        }

        Self { source, destinations }
    }

    /// Returns whether the source or a destination shows `error`.
    pub fn shows(&self, error: &str) -> bool {
        let mut endpoints = self.destinations.iter().chain([&self.source]);
        endpoints.any(|endpoint| endpoint.error.as_deref() == Some(error))
    }
}

async fn testable_server(ctx: &Context, name: &str) -> Option<String> {
    if !ctx.can_write(Kind::Storage) {
        return None;
    }
    let storage = ctx.read::<Storage>(name).await.ok()?;
    let can_test = storage.spec.is_remote() && ctx.can_change(Kind::Storage, &storage.object.spec);
    can_test.then(|| name.to_owned())
}

fn source_location(transfer: &Transfer) -> String {
    format!("{}:{}", transfer.source.storage.as_str(), transfer.source.path)
}

fn destination_location(to: &TransferDestination) -> String {
    if !to.has_fixed_place() {
        return to.label();
    }
    format!("{}:{}", to.storage_name(), to.path)
}

/// Returns the locations of the source and the destinations, for [`Places::labels`].
pub fn locations(transfer: &Transfer) -> Vec<String> {
    let mut locations = vec![source_location(transfer)];
    locations.extend(transfer.destinations.iter().map(destination_location));
    locations
}

/// Returns the route in one line: `Acme inbox → ERP`.
pub fn headline(labels: &Labels, transfer: &Transfer) -> String {
    let source = labels.get(&source_location(transfer));
    if transfer.destinations.is_empty() {
        return format!("{source}: old files are {}", afterwards(transfer));
    }
    let names = transfer
        .destinations
        .iter()
        .map(|to| labels.get(&destination_location(to)));
    format!("{source} → {}", Vec::from_iter(names).join(", "))
}

/// Returns what happens to the source files, as the end of `Files are …`.
pub fn afterwards(transfer: &Transfer) -> String {
    match transfer.after {
        AfterDelivery::Keep => "kept".to_owned(),
        AfterDelivery::Delete => "deleted".to_owned(),
        AfterDelivery::Rename => "renamed".to_owned(),
        AfterDelivery::Archive if transfer.uses_default_archive() => "kept in the archive".to_owned(),
        AfterDelivery::Archive => "archived".to_owned(),
    }
}

fn summarize(step: &Step) -> StepSummary {
    let parts = match step {
        Step::Scan(step) => vec![("with", text(&step.scanner))],
        Step::PgpEncrypt(step) => vec![("for", text(&step.recipients)), ("signed with", text(&step.sign_with))],
        Step::PgpSign(step) => vec![("with", text(&step.key))],
        Step::PgpDecrypt(step) => vec![("with", text(&step.keys)), ("signed by", text(step.signers.listed()))],
        Step::PgpVerify(step) => vec![("signed by", text(&step.signers))],
        Step::Zip(step) if step.encrypt => vec![("with", "a password".to_owned())],
        Step::Zip(_) | Step::Unzip(_) => Vec::new(),
        Step::Convert(step) => vec![
            ("from", text(step.from).to_uppercase()),
            ("to", text(step.to).to_uppercase()),
            ("lines end with", text(step.line_ending).to_uppercase()),
        ],
        Step::Script(step) => vec![("named", text(&step.script))],
    };
    let phrases = parts
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(words, value)| format!("{words} {value}"));
    StepSummary {
        title: super::steps::title(step.type_name()),
        detail: Vec::from_iter(phrases).join(", "),
    }
}
