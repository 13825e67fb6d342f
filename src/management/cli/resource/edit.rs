//! Creates, patches, modifies (read-modify-write with `If-Match`) and deletes objects, and prints the result.

use std::collections::BTreeMap;

use argosy_api::ProblemCode;
use argosy_api::changes::{
    Apply, ApplyDocument, Changed, DesiredObject, Enforcement, Expected, HistoryFilter, ListHistory, NewSecret, Planned,
};
use argosy_api::objects::{DeleteObject, NamePattern, Object, ObjectPut, PatchObject, Preconditions, PutObject};
use argosy_api::options::{DryRun, Idempotency, Wait, WriteOptions};
use argosy_api::review::Irreversible;
use argosy_model::catalog::Kind;
use argosy_model::ids::Name;
use clap::Args;
use serde_json::{Map, Value, json};

use super::{Fields, read};
use crate::client::Reply;
use crate::error::{CliError, Exit};
use crate::output::{self, Format};
use crate::parse::ValueError;
use crate::{Context, confirm, limits, sys};

/// Options of every command that makes a change.
#[derive(Debug, Clone, Default, Args)]
pub struct ChangeArgs {
    /// Show the change and its effect on access without applying it
    #[arg(long, help_heading = HEADING)]
    pub dry_run: bool,
    /// Wait until every node enforces the change; otherwise list the nodes that do not and exit with code 6
    #[arg(long, help_heading = HEADING)]
    wait: bool,
    /// Maximum time to wait, in seconds (1 to 60)
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=60), requires = "wait", help_heading = HEADING)]
    wait_timeout: u64,
    /// Request ID of an earlier attempt whose outcome is unknown; the change is applied at most once
    #[arg(long, value_name = "ID", value_parser = parse_request_id, help_heading = HEADING)]
    request_id: Option<String>,
}

/// Options of a command that changes an existing object.
#[derive(Debug, Clone, Default, Args)]
pub struct WriteArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Fail with exit code 3 unless the object was last changed at this revision
    #[arg(long, value_name = "REVISION", help_heading = HEADING)]
    if_revision: Option<u64>,
}

/// Help heading of the options above.
pub(super) const HEADING: &str = "Change options";

impl ChangeArgs {
    /// Returns the value of `--request-id`, or a new ID.
    pub fn idempotency(&self) -> Result<Idempotency, CliError> {
        let key = Some(self.request_id.clone().map_or_else(sys::new_request_id, Ok)?);
        Ok(Idempotency { key })
    }

    /// Returns the request ID for a read-modify-write, where `revision` is the newest revision of the objects
    /// that were read.
    ///
    /// A new ID ends with `revision`, so that a retry with this ID can start from the same object versions. With
    /// different content, the retry would be a different request.
    fn idempotency_at(&self, revision: u64) -> Result<Idempotency, CliError> {
        let new = format!("{:.16}{revision:016x}", sys::new_request_id()?);
        let key = self.request_id.clone().or(Some(new));
        Ok(Idempotency { key })
    }

    /// Returns the revision encoded in `--request-id`, on which the earlier attempt was based.
    fn base_revision(&self) -> Option<u64> {
        u64::from_str_radix(self.request_id.as_ref()?.get(16..)?, 16).ok()
    }

    /// Returns whether to look for an irreversible step in an edit.
    fn may_prompt(&self) -> bool {
        !self.dry_run && self.request_id.is_none() && confirm::is_interactive()
    }

    fn mode(&self) -> DryRun {
        DryRun { dry_run: self.dry_run }
    }

    /// Returns the options of the request.
    pub fn options(&self) -> WriteOptions {
        WriteOptions {
            wait: self.wait.then_some(Wait::Enforced),
            timeout: self.wait.then(|| format!("{}s", self.wait_timeout)),
        }
    }
}

impl WriteArgs {
    /// Returns whether a read-modify-write may be retried after a concurrent change.
    fn allows_retry(&self) -> bool {
        self.change.request_id.is_none() && self.if_revision.is_none()
    }
}

fn parse_request_id(text: &str) -> Result<String, ValueError> {
    if text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(ValueError::Expected("the 32 hexadecimal digits from the error message"))
}

/// The existing object that a command changes.
#[derive(Debug, Args)]
pub struct Target {
    // `describe_names` adds the help text, which depends on the kind.
    pub name: Name,
    #[command(flatten)]
    pub write: WriteArgs,
}

/// The parts that every request to change one object has.
pub struct ChangeOptions {
    /// Whether to wait for the nodes.
    pub write: WriteOptions,
    /// Whether to only show the change.
    pub dry_run: DryRun,
    /// The request ID.
    pub idempotency: Idempotency,
    /// The revision that the object must have.
    pub preconditions: Preconditions,
}

impl Target {
    /// Creates the object, or replaces it.
    pub async fn replace(
        &self,
        context: &Context,
        kind: Kind,
        spec: Fields,
    ) -> Result<Reply<Changed<Planned>>, CliError> {
        let mut operation = creation(kind, &self.name, spec.into(), &self.write.change)?;
        operation.preconditions = if_match(self.write.if_revision);
        context.call(operation).await
    }

    /// Merges `fields` into the spec (RFC 7396), then prints the object's label and `outcome`.
    pub async fn patch(&self, context: &Context, kind: Kind, fields: Value, outcome: &str) -> Result<(), CliError> {
        if fields.as_object().is_none_or(Map::is_empty) {
            return Err(CliError::usage("no changes specified").with_hint("use `--help` to list the available flags"));
        }
        let operation = PatchObject {
            kind,
            name: self.name.clone(),
            write: self.write.change.options(),
            dry_run: self.write.change.mode(),
            idempotency: self.write.change.idempotency()?,
            preconditions: if_match(self.write.if_revision),
            patch: json!({ "spec": fields }),
        };
        if self.write.change.may_prompt() {
            let trial = PatchObject {
                write: WriteOptions::default(),
                dry_run: DryRun { dry_run: true },
                idempotency: Idempotency::default(),
                ..operation.clone()
            };
            confirm_irreversible(context, &context.call(trial).await?.details).await?;
        }
        self.print(context, kind, outcome, &context.call(operation).await?)
    }

    /// Reads the spec, applies `change` and writes it back, then prints the object's label and `outcome`.
    pub async fn modify(
        &self,
        context: &Context,
        kind: Kind,
        outcome: &str,
        change: &mut dyn FnMut(&mut Value) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let names = std::slice::from_ref(&self.name);
        let changed = modify(context, kind, names, &self.write, &mut |_, spec| change(spec)).await?;
        self.print(context, kind, outcome, &changed)
    }

    /// Returns the options of a request that changes the object.
    pub fn options(&self) -> Result<ChangeOptions, CliError> {
        Ok(ChangeOptions {
            write: self.write.change.options(),
            dry_run: self.write.change.mode(),
            idempotency: self.write.change.idempotency()?,
            preconditions: if_match(self.write.if_revision),
        })
    }

    /// Shows the effects of deleting the object, and prompts. A dry run needs no confirmation.
    pub async fn confirm_deletion(&self, context: &Context, kind: Kind) -> Result<(), CliError> {
        if self.write.change.dry_run {
            return Ok(());
        }
        let mut plan = None;
        if self.write.change.may_prompt() {
            let trial = DeleteObject {
                kind,
                name: self.name.clone(),
                write: WriteOptions::default(),
                dry_run: DryRun { dry_run: true },
                idempotency: Idempotency::default(),
                preconditions: if_match(self.write.if_revision),
            };
            plan = context.call(trial).await?.value.details.plan;
        }
        let mut question = format!("Delete {}?", super::label(kind, &self.name));
        if let Some(plan) = &plan {
            question.insert_str(0, &output::diff::render_summary(plan));
        }
        confirm::prompt_for_plan(context, &question, plan.as_ref()).await
    }

    /// Deletes the object, then prints its label and `outcome`.
    pub async fn delete(&self, context: &Context, kind: Kind, outcome: &str) -> Result<(), CliError> {
        let operation = DeleteObject {
            kind,
            name: self.name.clone(),
            write: self.write.change.options(),
            dry_run: self.write.change.mode(),
            idempotency: self.write.change.idempotency()?,
            preconditions: if_match(self.write.if_revision),
        };
        self.print(context, kind, outcome, &context.call(operation).await?)
    }

    /// Prints the result of a change, with the object's label and `outcome`.
    pub fn print(
        &self,
        context: &Context,
        kind: Kind,
        outcome: &str,
        changed: &Reply<Changed<Planned>>,
    ) -> Result<(), CliError> {
        print_result(
            context,
            &format!("{} {outcome}", super::label(kind, &self.name)),
            changed,
        )
    }
}

async fn confirm_irreversible(context: &Context, planned: &Planned) -> Result<(), CliError> {
    match planned.plan.as_ref().and_then(Irreversible::of) {
        Some(step) => confirm::prompt_irreversible(context, &output::diff::render_plan(planned), &step).await,
        None => Ok(()),
    }
}

fn if_match(revision: Option<u64>) -> Preconditions {
    Preconditions {
        if_match: revision.map(|revision| format!("\"{revision}\"")),
        if_none_match: None,
    }
}

/// Returns the operation that creates an object, and fails if it already exists.
pub fn creation(kind: Kind, name: &Name, spec: Value, change: &ChangeArgs) -> Result<PutObject, CliError> {
    Ok(PutObject {
        kind,
        name: name.clone(),
        write: change.options(),
        dry_run: change.mode(),
        idempotency: change.idempotency()?,
        preconditions: Preconditions {
            if_match: None,
            if_none_match: Some("*".to_owned()),
        },
        body: ObjectPut {
            spec,
            ..ObjectPut::default()
        },
    })
}

/// Changes the spec of the named object.
type ChangeSpec<'a> = &'a mut dyn FnMut(&Name, &mut Value) -> Result<(), CliError>;

/// Reads objects of one kind, applies `change` to their specs and writes them back in one transaction.
///
/// Retries if an object was changed concurrently, unless `--request-id` or `--if-revision` was given.
pub async fn modify(
    context: &Context,
    kind: Kind,
    names: &[Name],
    write: &WriteArgs,
    change: ChangeSpec<'_>,
) -> Result<Reply<Changed<Planned>>, CliError> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let mut objects = read_base_versions(context, kind, names, write).await?;
        for (name, object) in names.iter().zip(&mut objects) {
            change(name, &mut object.spec)?;
            if let Some(revision) = write.if_revision
                && object.revision != revision
            {
                let found = &object.revision;
                let message = format!("{} `{name}` is at revision {found}, expected {revision}", kind.as_str());
                return Err(CliError::new(Exit::Precondition, message));
            }
        }

        match write_back(context, kind, &write.change, objects).await {
            Err(error)
                if error.code == Some(ProblemCode::PreconditionFailed)
                    && write.allows_retry()
                    && attempts < limits::MAX_CONFLICT_ATTEMPTS => {}
            result => return result,
        }
    }
}

/// Writes the modified objects, provided that their revisions have not changed since they were read.
///
/// A single object is sent to its own URL, so that a validation error refers only to its fields.
async fn write_back(
    context: &Context,
    kind: Kind,
    change: &ChangeArgs,
    objects: Vec<Object>,
) -> Result<Reply<Changed<Planned>>, CliError> {
    let newest = objects.iter().map(|object| object.revision).max();
    let idempotency = change.idempotency_at(newest.unwrap_or_default())?;
    if let [object] = &objects[..] {
        let mut operation = creation(kind, &object.name, object.spec.clone(), change)?;
        operation.idempotency = idempotency;
        operation.preconditions = if_match(newest);
        if change.may_prompt() {
            let trial = PutObject {
                write: WriteOptions::default(),
                dry_run: DryRun { dry_run: true },
                idempotency: Idempotency::default(),
                ..operation.clone()
            };
            confirm_irreversible(context, &context.call(trial).await?.details).await?;
        }
        return context.call(operation).await;
    }
    let mut document = ApplyDocument::default();
    for object in objects {
        let Object { name, spec, .. } = object;
        document.expected.push(Expected {
            kind,
            name: name.clone(),
            revision: Some(object.revision),
            absent: false,
            present: false,
        });
        document.objects.push(DesiredObject { kind, name, spec });
    }
    let operation = Apply {
        write: change.options(),
        dry_run: change.mode(),

        idempotency,
        document,
    };
    context.call(operation).await
}

/// Returns the current objects or, when retrying with `--request-id`, the versions that the earlier attempt read.
async fn read_base_versions(
    context: &Context,
    kind: Kind,
    names: &[Name],
    write: &WriteArgs,
) -> Result<Vec<Object>, CliError> {
    let mut current = Vec::with_capacity(names.len());
    for name in names {
        current.push(read::get(context, kind, name).await?.value);
    }

    let Some(revision) = write.change.base_revision() else {
        return Ok(current);
    };

    let mut earlier = Vec::with_capacity(names.len());
    for (name, object) in names.iter().zip(&current) {
        earlier.push(if object.revision > revision {
            object_at_revision(context, kind, name, revision).await?
        } else {
            Some(object.clone())
        });
    }

    // The ID ends with the newest revision of the objects that were read. If no object has that revision, the ID
    // belongs to a different request.
    let earlier: Option<Vec<Object>> = earlier.into_iter().collect();
    let earlier = earlier.filter(|earlier| earlier.iter().any(|object| object.revision == revision));
    Ok(earlier.unwrap_or(current))
}

/// Returns an object as it was at `revision`, or `None` if it did not exist or is no longer in the history.
async fn object_at_revision(
    context: &Context,
    kind: Kind,
    name: &Name,
    revision: u64,
) -> Result<Option<Object>, CliError> {
    let list = |page| ListHistory {
        filter: HistoryFilter {
            kind: Some(kind),
            actor: None,
        },
        pattern: NamePattern {
            name: Some(name.to_string()),
        },
        page,
    };

    let changes = context.client.list(list).await?.entries.into_iter();
    let later = changes.filter(|change| change.name == *name && change.revision > revision);
    let Some(next) = later.map(|change| change.revision).min() else {
        return Ok(None);
    };

    let mut changes = read::revision(context, next).await?.objects.into_iter();
    let change = changes.find(|change| change.diff.kind == kind && change.diff.name == *name);
    let before = change.and_then(|change| change.before?.known().cloned());
    Ok(before.filter(|before| before.revision <= revision))
}

/// Prints any generated secrets, then `message` with the new revision and, with `--wait`, each node's enforcement
/// state.
pub fn print_result<T>(context: &Context, message: &str, changed: &Reply<Changed<T>>) -> Result<(), CliError> {
    if changed.json[field!(Planned, dry_run)] == true {
        let value = serde_json::from_value(changed.json.clone()).map_err(crate::client::unexpected_response)?;
        return print_plan(
            context,
            &Reply {
                value,
                json: changed.json.clone(),
            },
        );
    }

    let is_table = context.format == Format::Table;
    // Print secrets first, before anything else can fail.
    if is_table {
        for NewSecret { kind, name, secret } in &changed.secrets {
            match secret {
                Some(secret) if changed.secrets.len() > 1 => output::emit(&format!("{name}  {secret}\n"))?,
                Some(secret) => output::emit(&format!("{secret}\n"))?,
                None => output::emit("(the secret was shown only when it was created)\n")?,
            }
            eprintln!("Save the secret above; it will not be shown again.");
            if *kind == Kind::Gateway {
                eprintln!(
                    "Within 7 days, run `argosy gateway enroll --token-stdin` on the machine of {name}, and paste it."
                );
            }
        }
    }

    eprint!("{}", output::diff::render_findings(&changed.findings));
    changed.warnings.iter().for_each(output::warn);
    let summary = format!("{message} (revision {})", changed.revision);
    if is_table && !changed.secrets.is_empty() {
        // Other programs read the secret from a file to which the output was redirected.
        eprintln!("{}", output::sanitize(&summary));
        return check_enforced(&changed.enforced);
    }

    context.print(&summary, &changed.json)?;
    if is_table && !changed.enforced.is_empty() {
        print_enforced(&changed.enforced)?;
    }
    check_enforced(&changed.enforced)
}

fn print_enforced(nodes: &BTreeMap<String, Enforcement>) -> Result<(), CliError> {
    let rows = nodes.iter().map(|(node, enforcement)| {
        let (state, reason) = match enforcement {
            Enforcement::Enforced => ("enforced", None),
            Enforcement::Pending(reason) => ("pending", Some(reason)),
            Enforcement::Failed(reason) => ("failed", Some(reason)),
            Enforcement::Unreachable(reason) => ("unreachable", Some(reason)),
            Enforcement::Unknown { state, reason } => (state.as_str(), reason.as_ref()),
        };
        json!({ "node": node, "state": state, "reason": reason })
    });
    let columns = [("NODE", "node"), ("STATE", "state"), ("REASON", "reason")];
    output::print_rows(Format::Table, &columns, &Vec::from_iter(rows), &Value::Null)
}

/// Prints the plan of a dry run.
pub fn print_plan(context: &Context, planned: &Reply<Changed<Planned>>) -> Result<(), CliError> {
    if context.format != Format::Table {
        return output::print_value(context.format, &planned.json);
    }
    planned.warnings.iter().for_each(output::warn);
    eprintln!("Dry run: nothing was changed.");
    output::emit(&output::diff::render_plan(&planned.details))
}

/// Fails with the names of the nodes that have not enforced the change. Always succeeds without `--wait`.
pub fn check_enforced(nodes: &BTreeMap<String, Enforcement>) -> Result<(), CliError> {
    let lagging = nodes.iter().filter(|(_, state)| **state != Enforcement::Enforced);
    let lagging: Vec<_> = lagging.map(|(node, _)| node.as_str()).collect();
    if lagging.is_empty() {
        return Ok(());
    }
    let message = format!("the change was committed but is not enforced on {}", lagging.join(", "));
    Err(CliError::new(Exit::Partial, message).with_hint("run `argosy status` to see what these nodes report"))
}
