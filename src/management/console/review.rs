//! Shows the diff of a change, saves it once that is confirmed, and reports which nodes have applied it.
//!
//! The dialog is placed inside the form, and its button submits the form again with the field `confirm`. So no node
//! keeps state between the two requests, and no response contains the secrets in the form.

use std::collections::BTreeSet;

use argosy_api::Problem;
use argosy_api::changes::{
    AccessReview, Action, Apply, ApplyDocument, Changed, CompareRevisions, ComparisonQuery, DesiredObject, Enforcement,
    Expected, HistoryEntry, Plan, Planned,
};
use argosy_api::findings::{Finding, FindingCode, Severity};
use argosy_api::options::DryRun;
use argosy_model::catalog::ObjectKey;
use argosy_model::ids::Name;
use argosy_model::schema::variant;
use argosy_util::crypto::sha256;
use argosy_util::error::Message;
use argosy_util::text::plural;

use crate::api::write_options;
use crate::diff::ObjectDiff;
use crate::form::{form_schema, to_yaml};
use crate::prelude::*;
use crate::safeguard::Safeguard;

/// Objects to write and delete in one transaction.
pub struct Change {
    /// The label of the button that confirms.
    pub verb: &'static str,
    /// A warning for the dialog, or nothing.
    pub notice: &'static str,
    title: String,

    /// The URL to open after saving.
    pub done: String,
    document: ApplyDocument,
    /// The first invalid name, which [`submit`] reports like an objection of the API.
    invalid_name: Option<Problem>,
}

impl Change {
    /// Starts a change. `title` is the heading of the dialog, and `done` is the URL to open after saving.
    pub fn new(title: impl ToString, done: impl ToString) -> Self {
        Self {
            notice: "",
            verb: "Save",
            title: title.to_string(),
            done: done.to_string(),
            document: ApplyDocument::default(),
            invalid_name: None,
        }
    }

    /// Writes an object, provided that it still has `revision`. With 0, it must not exist.
    pub fn put(&mut self, kind: Kind, name: &str, spec: Value, revision: u64) {
        if let Some(name) = self.expect_revision(kind, name, revision) {
            self.document.objects.push(DesiredObject { kind, name, spec });
        }
    }

    /// Deletes an object, provided that it still has `revision`.
    pub fn delete(&mut self, kind: Kind, name: &str, revision: u64) {
        self.verb = "Delete";
        if let Some(name) = self.expect_revision(kind, name, revision) {
            self.document.deletes.push(ObjectKey { kind, name });
        }
    }

    /// Adds the precondition for an object, and returns its name if that is valid.
    fn expect_revision(&mut self, kind: Kind, name: &str, revision: u64) -> Option<Name> {
        let name = Name::parse(name).inspect_err(|error| {
            let problem = Problem::invalid("name", format!("is not acceptable: {error}"));
            self.invalid_name.get_or_insert(problem);
        });
        let name = name.ok()?;
        self.document.expected.push(Expected {
            kind,
            name: name.clone(),
            revision: Some(revision),
            absent: false,
            present: false,
        });
        Some(name)
    }
}

/// The result of one submission.
pub enum Step {
    /// Nothing was saved. The dialog shows the diff or a concurrent edit.
    Dialog(Response),
    /// The change was saved, and this is the API's response.
    Applied(Changed<Planned>),
}

/// The dialog that asks for confirmation.
#[derive(Template, Default)]
#[template(path = "review/confirm.html")]
pub struct Review {
    /// The heading.
    pub title: String,
    /// A warning or explanation, or nothing.
    pub notice: &'static str,
    /// The label of the button that confirms.
    pub verb: &'static str,
    /// The value of the field `confirm`. See [`confirmation`].
    pub confirmation: String,
    /// Whether confirming makes a change request.
    pub needs_approval: bool,
    /// The changed objects.
    pub diffs: Vec<ObjectDiff>,
    /// What the operation will not do as it is asked to.
    pub warnings: BTreeSet<String>,
    /// The effect on access.
    pub access: AccessReview,
    /// The number of changed objects.
    pub count: usize,
    /// The effects that neither the diffs nor `access` show.
    pub findings: Vec<Finding>,
    /// Whether an existing object changes, so that there is an earlier state to show.
    pub is_edit: bool,
    /// The requirements, if the change cannot be undone.
    pub safeguard: Option<Safeguard>,
    yaml: String,
}

impl Review {
    /// Describes `plan` without its objects.
    fn of_effects(plan: &Plan) -> Self {
        // Settings that were never saved exist with their defaults.
        let is_edit = plan.changes.iter().any(|change| match change.action {
            Action::Create => change.kind == Kind::Settings,
            action => action != Action::Unchanged,
        });
        let findings = plan
            .findings
            .iter()
            .filter(|found| found.code != FindingCode::WiderAccess);

        Self {
            access: plan.access.clone(),
            findings: findings.cloned().collect(),
            is_edit,
            ..Self::default()
        }
    }

    /// Returns whether users or a partner get existing files, which must be confirmed separately.
    pub fn gives_files(&self) -> bool {
        self.findings.iter().any(|finding| {
            let mut keys = finding.objects.iter().filter_map(Open::known);
            finding.code == FindingCode::FilesPresent && keys.any(|key| key.kind != Kind::Transfer)
        })
    }

    /// Describes a plan whose objects are already built, as in a change request or a rollback, with every field.
    pub fn of_stored(plan: &Plan) -> Self {
        let changed = plan.changes.iter().filter(|change| change.action != Action::Unchanged);
        let mut review = Self::of_effects(plan);
        review.diffs.extend(changed.map(ObjectDiff::new));
        review.count = review.diffs.len();
        review
    }

    /// Describes the dry run of an operation on one object. `change` has the texts.
    pub fn of_action(change: &Change, confirmation: &str, planned: Planned) -> Self {
        Self {
            title: change.title.clone(),
            notice: change.notice,
            verb: change.verb,
            confirmation: confirmation.to_owned(),
            needs_approval: planned.needs_approval,
            ..Self::new(&planned.plan.unwrap_or_default(), &[])
        }
    }

    /// Describes the dry run of a form that has submitted `objects`.
    pub fn new(plan: &Plan, objects: &[DesiredObject]) -> Self {
        let mut review = Self::of_effects(plan);

        for change in plan.changes.iter().filter(|change| change.action != Action::Unchanged) {
            review.count += 1;
            let Open::Known(kind) = change.kind else {
                review.diffs.push(ObjectDiff::new(change));
                continue;
            };

            let name = &change.name;
            let object = objects
                .iter()
                .find(|object| object.kind == kind && object.name == *name);
            let spec = object.map_or(&Value::Null, |object| &object.spec);

            let mut diff = ObjectDiff::new(change);

            // Computed fields, such as a generated key, get other values when the change is saved.
            let schema = form_schema(kind, spec);
            diff.fields
                .retain(|field| variant(&schema, spec)["properties"][&field.path]["readOnly"] != true);
            // Settings that were never saved have their defaults.
            if kind.metadata().singleton.is_some() && change.action == Action::Create && diff.fields.is_empty() {
                review.count -= 1;
                continue;
            }

            if !spec.is_null() {
                review.yaml += &format!("---\n{}", to_yaml(kind, name.as_str(), spec));
            }
            review.diffs.push(diff);
        }

        review
    }
}

/// Returns the classes of the paragraph that shows `finding`.
pub fn classes(finding: &Finding) -> &'static str {
    match finding.severity {
        Severity::Irreversible => "notice danger",
        Severity::Breaking | Severity::Warning | Severity::Unknown => "notice warning",
        Severity::Notice => "",
    }
}

/// Returns the warnings and findings of a saved change that still need attention, as sentences.
pub fn remaining_warnings<T>(reply: &Changed<T>) -> Vec<String> {
    let findings = reply
        .findings
        .iter()
        .filter(|found| found.severity == Severity::Warning);
    let warnings = reply
        .warnings
        .iter()
        .map(|warning| format!("{}.", crate::html::capitalize(warning)));
    findings.map(|found| found.text.clone()).chain(warnings).collect()
}

/// Returns the value with which a form confirms a change that was reviewed in `state`, which must contain no secret. If
/// the state is different by then, the change is reviewed again.
pub fn confirmation(state: &Value) -> String {
    hex::encode(sha256(state.to_string().as_bytes()))
}

/// Reviews or saves `change`, and responds with the dialog or the toast.
pub async fn respond(ctx: &Context, change: &Change) -> Result {
    match submit(ctx, change).await? {
        Step::Dialog(response) => Ok(response),
        Step::Applied(reply) => applied(change, &reply),
    }
}

/// Saves `change` if the form confirms it, and otherwise returns the dialog with its diff.
///
/// # Errors
/// Returns the API's objection. Its [`Error::field`] is `name` or a dotted path such as `spec.mounts.0.path`.
pub async fn submit(ctx: &Context, change: &Change) -> Result<Step> {
    if let Some(problem) = &change.invalid_name {
        return Err(problem.clone().into());
    }

    let mut document = change.document.clone();
    if let Some(tenant) = ctx.form.trimmed("tenant") {
        let members = document
            .objects
            .iter_mut()
            .filter(|object| object.kind.metadata().allows_tenant);
        members.for_each(|object| object.spec["tenant"] = json!(tenant));
    }

    let confirmation = confirmation(&json!(document.expected));
    let apply = |dry_run| Apply {
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        document: document.clone(),
    };

    // Only the plan tells whether a confirmed change is irreversible.
    let error = match ctx.call_adopting(apply(true), true).await {
        Ok(reply) => {
            let plan = reply.details.plan.unwrap_or_default();
            let safeguard = Safeguard::of_plan(ctx, &plan).await?;
            if !ctx.form.is("confirm", &confirmation) || safeguard.as_ref().is_some_and(|guard| !guard.is_met()) {
                let review = Review {
                    title: change.title.clone(),
                    notice: change.notice,
                    verb: change.verb,
                    confirmation,
                    needs_approval: reply.details.needs_approval,
                    safeguard,
                    ..Review::new(&plan, &document.objects)
                };
                return render(&review).map(Step::Dialog);
            }

            match ctx.call_adopting(apply(false), false).await {
                Ok(reply) => return Ok(Step::Applied(reply)),
                Err(error) => error,
            }
        }
        Err(error) => error,
    };

    if error.members.used_by.is_some() {
        return render(&InUse { error: &error }).map(Step::Dialog);
    }

    let expected = error.members.object.as_ref().and_then(|key| {
        document
            .expected
            .iter()
            .find(|expected| expected.kind == key.kind && expected.name == key.name)
    });
    let existing = expected.filter(|object| object.revision > Some(0) || object.kind.metadata().singleton.is_some());
    match (error.code, existing) {
        (Some(ProblemCode::PreconditionFailed | ProblemCode::NotFound), Some(expected)) => {
            conflict(ctx, expected).await.map(Step::Dialog)
        }
        _ => Err(relative_to_object(error)),
    }
}

/// The dialog that lists what prevents a deletion.
#[derive(Template)]
#[template(path = "review/in_use.html")]
struct InUse<'a> {
    error: &'a Error,
}

/// The kind of an object, and its name as a link to its page.
#[derive(Template)]
#[template(
    source = r#"{{ kind }} <a href="{{ href }}"><bdi>{{ name }}</bdi></a>"#,
    ext = "html"
)]
pub struct ObjectLink {
    pub kind: String,
    pub href: String,
    pub name: Name,
}

impl ObjectLink {
    /// Links to the object `key`.
    pub fn new(key: &ObjectKey) -> Self {
        Self {
            kind: crate::html::capitalize(crate::form::labels::noun(key.kind.as_str())),
            href: crate::navigation::object_url(key.kind, key.name.as_str()),
            name: key.name.clone(),
        }
    }
}

impl Error {
    /// Returns the objects that prevent a deletion.
    pub fn referrers(&self) -> Vec<ObjectLink> {
        self.members.used_by.iter().flatten().map(ObjectLink::new).collect()
    }
}

/// Tells `console.js` to show `reason` at the input with the ID `input`.
#[derive(Template)]
#[template(
    source = r#"<p hidden data-invalid-input="{{ input }}">{{ reason }}</p>"#,
    ext = "html"
)]
struct InvalidInput<'a> {
    input: &'a str,
    reason: String,
}

/// Shows `error` at the input that caused it. `inputs` pairs the start of a field's path with the ID of its input.
pub fn reject(error: Error, inputs: &[(&str, &str)]) -> Result {
    let field = error.field();
    match inputs.iter().find(|(path, _)| field.starts_with(path)) {
        Some((_, input)) => reject_input(&error, input),
        None => Err(error),
    }
}

/// Shows `error` at the input with the ID `input`.
pub fn reject_input(error: &Error, input: &str) -> Result {
    let reason = crate::html::sentence(error.with_subject("this"));
    render(&InvalidInput { input, reason })
}

/// Rewords an objection to a transaction as one to the form of an object.
fn relative_to_object(mut error: Error) -> Error {
    if let (Some(true), Some(object)) = (error.members.exists, &error.members.object) {
        error.message = Message::hinted(format!("{object} already exists"), "choose another name");
        error.members.field = Some("name".to_owned());
    } else {
        error.message = error.with_subject(&format!("`{}`", error.field()));
    }
    error
}

#[derive(Template)]
#[template(path = "review/conflict.html")]
struct Conflict {
    /// The newest entry of the object's history.
    latest: Option<HistoryEntry>,
    diff: Option<ObjectDiff>,
    /// The URL that moves a generated form to the current revision, or an empty string.
    rebase_url: String,
}

/// Shows what has happened to an object since the `expected` revision.
async fn conflict(ctx: &Context, expected: &Expected) -> Result {
    let latest = ctx.last_change(expected.kind, expected.name.as_str()).await?;
    let latest = latest.filter(|entry| entry.name == expected.name);
    let query = ComparisonQuery {
        kind: expected.kind,
        name: expected.name.clone(),
        from: expected.revision.unwrap_or_default(),
        to: None,
    };
    // The history may no longer reach back to that revision.
    let comparison = ctx.call(CompareRevisions { query }).await.ok();
    let can_rebase = ctx.form.has("base") && latest.as_ref().is_none_or(|entry| entry.action != Action::Delete);
    render(&Conflict {
        rebase_url: if can_rebase {
            format!("{}?rebase=1", ctx.uri.path())
        } else {
            String::new()
        },
        latest,
        diff: comparison.map(|comparison| ObjectDiff::new(&comparison.diff)),
    })
}

#[derive(Template)]
#[template(path = "review/applied.html")]
struct Applied<'a> {
    done: &'a str,
    reply: &'a Changed<Planned>,
}

/// Responds with the toast that `console.js` shows on the next page, and with a dialog if there are new secrets.
pub fn applied(change: &Change, reply: &Changed<Planned>) -> Result {
    let done = &change.done;
    render(&Applied { done, reply })
}

/// Says in a clause for each object what a rollback does not restore.
pub fn not_restored(planned: &Planned) -> Vec<String> {
    let mut clauses = Vec::new();
    for object in planned.skipped.iter().flatten() {
        let kind = object.kind.to_string();
        let labels = object
            .fields
            .iter()
            .map(|field| crate::form::labels::field_label(&format!("{kind}.{field}")));
        let labels = Vec::from_iter(labels).join(", ");
        let noun = crate::form::labels::noun(&kind);
        clauses.push(format!("not restored in {noun} `{}`: {labels}", object.name));
    }
    clauses
}

/// Summarizes a saved change: `Applied on 3 of 3 nodes`.
pub fn enforcement<T>(reply: &Changed<T>) -> String {
    let all = reply.enforced.len();
    format!(
        "Applied on {} of {}",
        all - lagging(reply).len(),
        plural(all as u64, "node")
    )
}

/// Returns the name, state and reason of each node that has not applied a change.
pub fn lagging<T>(reply: &Changed<T>) -> Vec<(&String, &str, &String)> {
    let nodes = reply.enforced.iter().filter_map(|(name, state)| match state {
        Enforcement::Enforced => None,
        Enforcement::Pending(reason) => Some((name, "pending", reason)),
        Enforcement::Failed(reason) => Some((name, "failed", reason)),
        Enforcement::Unreachable(reason) => Some((name, "unreachable", reason)),
        Enforcement::Unknown { state, reason } => Some((name, state.as_str(), reason.as_ref().unwrap_or(state))),
    });
    nodes.collect()
}
