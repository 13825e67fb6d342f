//! `argosy apply -f FILE`: applies the objects in a file as one atomic change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use argosy_api::accounts::{self, CreateFolders};
use argosy_api::changes::{
    Action, Apply, ApplyDocument, Changed, DesiredObject, Expected, Export, MAX_SOURCE_CHARS, Planned, UNNAMED_SOURCE,
};
use argosy_api::limits::MAX_CREATED_FOLDERS;
use argosy_api::objects::GetObject;
use argosy_api::options::DryRun;
use argosy_api::{Operation, ProblemCode};
use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;
use argosy_model::catalog::{Kind, ObjectKey};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::crypto::sha256;
use argosy_util::text::{excerpt, plural};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use super::batches::{key_of, split, split_deletes};
use super::large_plan;
use super::rollback::parse_object_ref;
use crate::client::Reply;
use crate::confirm::ConfirmArgs;
use crate::error::{CliError, Exit};
use crate::kinds::partner::connect::{Routes, check_our_accounts, connect};
use crate::limits::{BATCH_SIZE, MAX_MANIFEST_BYTES, MAX_NAMES_IN_SUMMARY, PRECONDITION_BATCH_SIZE};
use crate::resource::edit::{self, ChangeArgs};
use crate::{Context, Run, input, output};

/// Arguments of `argosy apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// JSON or YAML file with one object, a list of objects or several YAML documents; `-` for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Read the passphrase of an encrypted export from this file, instead of prompting for it
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Name under which the cluster remembers what was applied; by default the file's path
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// Use the file's value where it conflicts with another change
    #[arg(long)]
    force_conflicts: bool,
    /// Make the objects match the file; this undoes all other changes to them, except revocations
    #[arg(long)]
    overwrite: bool,
    /// Let this object be enabled or get revoked access back (credentials: owners only); can be repeated
    #[arg(long, value_name = "KIND/NAME", value_parser = parse_object_ref)]
    revive: Vec<ObjectKey>,
    /// Split a large file into several changes; if one is rejected, the earlier ones remain applied
    #[arg(long, conflicts_with = "request_id")]
    batched: bool,
    /// With --dry-run, exit with code 10 if the cluster differs from the file
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The changes and preconditions in an `apply` file.
#[derive(Debug, Default)]
struct Manifest {
    objects: Vec<Value>,
    deletes: Vec<Value>,
    expected: Vec<Value>,
    requires: Vec<Value>,
    folders: Folders,
    /// The routes that logins get after that, as the file has them.
    routes: serde_json::Map<String, Value>,
    /// Whether the file has the effect of `--adopt-files`, as an import does.
    adopts_files: bool,
    /// The `origin` of each document, or null if it is not an export.
    origins: Vec<Value>,
}

/// The folders to create after the objects, by the name of their account.
type Folders = BTreeMap<Name, Vec<VirtualPath>>;

impl ApplyArgs {
    /// Names the source so that different documents do not count as versions of one, which could undo each other.
    fn default_source(&self, manifest: &Manifest) -> String {
        let short_hash = |text: &str| hex::encode(&sha256(text.as_bytes())[..4]);
        if self.file.as_os_str() == "-" || !self.file.is_file() {
            let keys: BTreeSet<_> = manifest.objects.iter().map(key_of).collect();
            return format!("{UNNAMED_SOURCE}#{}", short_hash(&json!(keys).to_string()));
        }
        let path = std::path::absolute(&self.file).unwrap_or_else(|_| self.file.clone());
        let path = path.to_string_lossy();
        if excerpt(&path, MAX_SOURCE_CHARS) == path {
            return path.into_owned();
        }
        let suffix = format!("#{}", short_hash(&path));
        let name = self.file.file_name().unwrap_or_default().to_string_lossy();
        excerpt(&name, MAX_SOURCE_CHARS - suffix.len()) + suffix.as_str()
    }

    /// Returns the members of the request that say how the objects are merged with the current ones.
    fn merging(&self, manifest: &Manifest) -> Value {
        let default = self.default_source(manifest);
        let mut body = json!({});
        body[field!(ApplyDocument, source)] = json!(self.source.as_ref().unwrap_or(&default));
        body[field!(ApplyDocument, force_conflicts)] = json!(self.force_conflicts);
        body[field!(ApplyDocument, overwrite)] = json!(self.overwrite);
        if !self.revive.is_empty() {
            body[field!(ApplyDocument, revive)] = json!(self.revive);
        }
        // An export says nothing about the age of the other documents in its file.
        if let [origin] = manifest.origins.as_slice() {
            body[field!(ApplyDocument, origin)] = origin.clone();
        }
        body
    }
}

impl Run for ApplyArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let mut text = input::read_text_limited(&self.file, MAX_MANIFEST_BYTES)?;
        if text.starts_with(argosy_crypto::passphrase::HEADER) {
            let passphrase = input::read_passphrase(
                self.passphrase_file.as_deref(),
                "--passphrase-file",
                "the export",
                false,
            )?;
            text = argosy_crypto::passphrase::decrypt(&text, &passphrase)
                .ok_or_else(|| CliError::failed("the passphrase is incorrect, or the export is damaged"))?;
        }

        let mut manifest = Manifest::parse(&text).map_err(|error| CliError {
            message: format!("{}: {}", self.file.display(), error.message),
            ..error
        })?;

        let routes = Routes::deserialize(Value::Object(std::mem::take(&mut manifest.routes)));
        let invalid = CliError::failed("`routes` must map account names to the answers about their routes");
        let routes = routes.map_err(|error| invalid.with_source(error))?;

        let is_created = |account: &Name| {
            let mut keys = manifest.objects.iter().map(key_of);
            keys.any(|(kind, name)| kind == Kind::Account.as_str() && name == account.as_str())
        };
        check_our_accounts(context, &routes, is_created).await?;

        self.apply(context, &text, manifest, routes).await
    }
}

impl ApplyArgs {
    async fn plan(&self, context: &Context, text: &str, body: &Value, routes: &Routes) -> Result<(), CliError> {
        let planned = if large_plan::fits(body) {
            send(context, text, body, None).await?
        } else {
            large_plan::plan(context, text, body).await?
        };
        edit::print_plan(context, &planned)?;
        if !routes.is_empty() {
            let logins = plural(routes.len() as u64, "login");
            eprintln!("The file also has routes for {logins}, which a dry run cannot check. Existing ones stay.");
        }

        let changes = planned.details.plan.iter().flat_map(|plan| &plan.changes);
        match changes.filter(|change| change.action != Action::Unchanged).count() {
            count if count > 0 && self.exit_code => {
                let message = format!("the file would change {}", plural(count as u64, "object"));
                Err(CliError::new(Exit::Differs, message))
            }
            _ => Ok(()),
        }
    }

    async fn apply(
        &self,
        context: &Context,
        text: &str,
        mut manifest: Manifest,
        routes: Routes,
    ) -> Result<(), CliError> {
        if manifest.adopts_files {
            context.client.adopt_files();
        }
        let merging = self.merging(&manifest);
        let mut body = merging.clone();
        body[field!(ApplyDocument, objects)] = json!(manifest.objects);
        body[field!(ApplyDocument, deletes)] = json!(manifest.deletes);
        body[field!(ApplyDocument, expected)] = json!(manifest.expected);
        if !manifest.requires.is_empty() {
            body[field!(ApplyDocument, requires)] = json!(manifest.requires);
        }

        if self.change.dry_run {
            return self.plan(context, text, &body, &routes).await;
        }

        if !manifest.deletes.is_empty() {
            let count = manifest.deletes.len();
            self.confirm
                .confirm(&format!("The file deletes {count} object(s). Apply it?"))?;
        }

        let steps = manifest.objects.len() + manifest.deletes.len();
        let folders = std::mem::take(&mut manifest.folders);
        let applied = if self.batched && (manifest.objects.len() > BATCH_SIZE || steps > MAX_TRANSACTION_STEPS) {
            apply_in_batches(context, text, manifest, &merging, &self.change).await
        } else {
            let changed = send(context, text, &body, Some(&self.change)).await.inspect_err(|error| {
                if error.exit == Exit::Pending && !(folders.is_empty() && routes.is_empty()) {
                    output::warn(
                        "`folders` and `routes` are not part of the request; apply the file again after the approval",
                    );
                }
            })?;
            edit::print_result(context, &manifest.summary(), &changed)
        };

        if applied.as_ref().err().is_none_or(|error| error.exit == Exit::Partial) {
            create_folders(context, &folders, &body).await?;
            if !routes.is_empty() {
                output::emit(output::document_separator(context.format))?;
                connect(context, routes, &ChangeArgs::default()).await?;
            }
        }
        applied
    }
}

/// Applies `body`, which comes from `text`, or makes a dry run if there is no `change`.
pub(super) async fn send(
    context: &Context,
    text: &str,
    body: &Value,
    change: Option<&ChangeArgs>,
) -> Result<Reply<Changed<Planned>>, CliError> {
    let dry_run = change.is_none();
    let operation = Apply {
        write: change.map(ChangeArgs::options).unwrap_or_default(),
        dry_run: DryRun { dry_run },
        idempotency: change.map(ChangeArgs::idempotency).transpose()?.unwrap_or_default(),
        document: ApplyDocument::default(),
    };
    // The file's content is sent unparsed, so that the node reports every invalid or unknown field.
    let mut request = operation.to_request();
    request.body = Some(body.clone());
    let changed = context.client.request(request, Apply::decode_response).await;
    changed.map_err(|error| name_object(error, text, body))
}

/// Returns whether the applied request `body` has an account that nevertheless does not exist.
async fn stays_deleted(context: &Context, account: &Name, body: &Value) -> bool {
    let mut objects = body[field!(ApplyDocument, objects)]
        .as_array()
        .map_or(&[][..], Vec::as_slice)
        .iter();
    let is_in_file = objects.any(|object| {
        let (kind, name) = key_of(object);
        kind == Kind::Account.as_str() && name == account.as_str()
    });
    let read = GetObject {
        kind: Kind::Account,
        name: account.clone(),
        read: Default::default(),
    };
    is_in_file
        && context
            .call(read)
            .await
            .is_err_and(|error| error.code == Some(ProblemCode::NotFound))
}

async fn create_folders(context: &Context, folders: &Folders, body: &Value) -> Result<(), CliError> {
    for (account, paths) in folders {
        for paths in paths.chunks(MAX_CREATED_FOLDERS) {
            let name = account.clone();
            let folders = accounts::Folders {
                paths: paths.to_vec(),
                storage: None,
            };
            if let Err(error) = context.call(CreateFolders { name, folders }).await {
                if stays_deleted(context, account, body).await {
                    break;
                }
                let message = format!("the objects were applied, but creating folders failed at account `{account}`");
                return Err(CliError::failed(message)
                    .with_hint("apply the file again, without `expected`")
                    .with_source(error));
            }
        }
    }
    Ok(())
}

/// Applies the objects in batches, then the deletions.
async fn apply_in_batches(
    context: &Context,
    text: &str,
    manifest: Manifest,
    merging: &Value,
    change: &ChangeArgs,
) -> Result<(), CliError> {
    let keys: BTreeSet<_> = manifest.objects.iter().map(key_of).collect();
    let is_for_creation =
        |expected: &Value| expected[field!(Expected, absent)] == true && keys.contains(&key_of(expected));
    if !manifest.expected.iter().all(is_for_creation) {
        return Err(CliError::usage(
            "with --batched, `expected` can only require that objects of the file are absent",
        ));
    }

    if !manifest.requires.is_empty() {
        return Err(CliError::usage("`requires` cannot be checked with --batched")
            .with_hint("apply the file as one change, or supply what `requires` lists and remove it"));
    }

    let preconditions: BTreeMap<_, _> = manifest
        .expected
        .iter()
        .map(|expected| (key_of(expected), expected))
        .collect();
    let empty: &[Value] = &[];

    // Administrators and API tokens come last, in their own batches, because they may replace the secret that this
    // command authenticates with. Their second factors follow them.
    let is_credential = |object: &Value| {
        let (kind, name) = key_of(object);
        kind == "administrator" || kind == "api-token" || kind == "totp" && name.starts_with("administrator")
    };
    let (credentials, others): (Vec<_>, Vec<_>) = manifest.objects.into_iter().partition(is_credential);
    let mut batches = split(others, BATCH_SIZE);
    batches.extend(credentials.chunks(BATCH_SIZE).map(<[Value]>::to_vec));

    // Checked first, so that an existing object does not leave the file partly applied.
    for expected in manifest.expected.chunks(PRECONDITION_BATCH_SIZE) {
        let body = json!({ "objects": batches.first(), "expected": expected });
        send(context, text, &body, None).await?;
    }

    let puts = batches.iter().map(|batch| (batch.as_slice(), empty));
    let deletes = delete_batches(context, manifest.deletes).await?;
    let deletes = deletes.iter().map(|batch| (empty, batch.as_slice()));

    let mut unenforced = None;
    for (objects, deletes) in puts.chain(deletes) {
        let expected: Vec<_> = objects
            .iter()
            .filter_map(|object| preconditions.get(&key_of(object)))
            .collect();
        let mut body = merging.clone();
        body[field!(ApplyDocument, objects)] = json!(objects);
        body[field!(ApplyDocument, deletes)] = json!(deletes);
        body[field!(ApplyDocument, expected)] = json!(expected);
        let changed = send(context, text, &body, Some(change)).await.map_err(batch_error)?;

        let summary = match deletes.len() {
            0 => format!("{} objects applied", objects.len()),
            count => format!("{count} objects deleted"),
        };
        output::emit(output::document_separator(context.format))?;
        match edit::print_result(context, &summary, &changed) {
            // The batch is committed, and a node that is down enforces it later, so continue with the next batch.
            Err(error) if error.exit == Exit::Partial => unenforced = Some(error),
            result => result?,
        }
    }

    unenforced.map_or(Ok(()), Err)
}

/// Splits the deletions. They keep their order, unless a partner is among them: it and its objects refer to each other.
async fn delete_batches(context: &Context, deletes: Vec<Value>) -> Result<Vec<Vec<Value>>, CliError> {
    if deletes.len() <= BATCH_SIZE || deletes.iter().all(|entry| key_of(entry).0 != Kind::Partner.as_str()) {
        return Ok(deletes.chunks(BATCH_SIZE).map(<[Value]>::to_vec).collect());
    }
    let export = |page| Export {
        read: Default::default(),
        page,
        options: Default::default(),
    };
    let export = context.client.list(export).await?;
    let stored = export.objects.iter().map(|object| json!(object)).collect();
    Ok(split_deletes(deletes, stored, BATCH_SIZE))
}

/// Replaces the position of an invalid object in the request `body` with its kind, its name and the line in `text`.
fn name_object(error: CliError, text: &str, body: &Value) -> CliError {
    let rewrite = || {
        let field = error.field.as_ref()?;
        let (index, rest) = field.path.strip_prefix("objects[")?.split_once("].")?;
        let object = &body[field!(ApplyDocument, objects)][index.parse::<usize>().ok()?];
        let kind = object[field!(DesiredObject, kind)].as_str()?;
        let name = object[field!(DesiredObject, name)].as_str()?;
        let line = super::yaml::line_of(text, kind, name, rest).map(|line| format!("line {line}: "));
        Some(format!(
            "{}{kind} `{name}`: `{rest}` {}",
            line.unwrap_or_default(),
            field.reason.detail
        ))
    };
    match rewrite() {
        Some(message) => CliError { message, ..error },
        None => error,
    }
}

/// Replaces the `--request-id` hint of an unknown outcome. Each batch has its own request ID, so the user has to apply
/// the file again instead.
fn batch_error(error: CliError) -> CliError {
    if error.exit != Exit::Unknown {
        return error;
    }
    let message = "the outcome of this batch is unknown".to_owned();
    CliError { message, ..error }.with_hint("apply the same file again (earlier batches remain applied)")
}

impl Manifest {
    /// Parses a stream of YAML (or JSON) documents. Each entry of a top-level list is one object.
    fn parse(text: &str) -> Result<Self, CliError> {
        let mut manifest = Self::default();
        for value in super::yaml::parse(text)? {
            manifest.origins.push(value[field!(ApplyDocument, origin)].clone());
            match value {
                Value::Null => {}
                Value::Array(values) => manifest.objects.extend(values),
                // The envelope format of `argosy export`, of API lists and of `apply` requests.
                Value::Object(map) if ["kind", "name", "spec"].iter().all(|field| !map.contains_key(*field)) => {
                    manifest.add_envelope(map)?;
                }
                value @ Value::Object(_) => manifest.objects.push(value),
                _ => {
                    return Err(CliError::failed(
                        "every document must be an object or a list of objects",
                    ));
                }
            }
        }

        if manifest.objects.is_empty() && manifest.deletes.is_empty() {
            return Err(CliError::failed("no objects found"));
        }
        Ok(manifest)
    }

    fn add_envelope(&mut self, mut map: serde_json::Map<String, Value>) -> Result<(), CliError> {
        let lists = [
            (field!(ApplyDocument, objects), &mut self.objects),
            (field!(ApplyDocument, deletes), &mut self.deletes),
            (field!(ApplyDocument, expected), &mut self.expected),
            (field!(ApplyDocument, requires), &mut self.requires),
        ];
        for (name, list) in lists {
            match map.remove(name) {
                None => {}
                Some(Value::Array(values)) => list.extend(values),
                Some(_) => return Err(CliError::failed(format!("`{name}` must be a list"))),
            }
        }

        if let Some(folders) = map.remove("folders") {
            let invalid = CliError::failed("`folders` must map account names to lists of paths");
            for (account, paths) in Folders::deserialize(folders).map_err(|error| invalid.with_source(error))? {
                self.folders.entry(account).or_default().extend(paths);
            }
        }

        match map.remove("routes") {
            None => {}
            Some(Value::Object(routes)) => self.routes.extend(routes),
            Some(_) => return Err(CliError::failed("`routes` must map account names to their routes")),
        }

        match map.remove("adopt_files") {
            None => {}
            Some(Value::Bool(adopts)) => self.adopts_files |= adopts,
            Some(_) => return Err(CliError::failed("`adopt_files` must be `true` or `false`")),
        }

        // Ignore export and pagination metadata.
        for ignored in ["revision", "origin", "omitted", "next"] {
            map.remove(ignored);
        }

        match map.keys().next() {
            Some(name) => Err(CliError::failed(format!(
                "unknown field `{name}`; expected `kind`, `name` and `spec`, or the lists `objects` and `deletes`"
            ))),
            None => Ok(()),
        }
    }

    fn summary(&self) -> String {
        let label = |object: &Value| {
            let text = |field: &str| object[field].as_str().unwrap_or("?").to_owned();
            format!("{} `{}`", text("kind"), text("name"))
        };
        let summarize = |objects: &[Value], verb: &str| match objects {
            [] => String::new(),
            [object] => format!("{} {verb}", label(object)),
            [_, ..] if objects.len() <= MAX_NAMES_IN_SUMMARY => {
                let names: Vec<_> = objects.iter().map(label).collect();
                format!("{} objects {verb}: {}", objects.len(), names.join(", "))
            }
            _ => format!("{} objects {verb}", objects.len()),
        };
        let applied = summarize(&self.objects, "applied");
        let deleted = summarize(&self.deletes, "deleted");
        let separator = if applied.is_empty() || deleted.is_empty() {
            ""
        } else {
            "; "
        };
        format!("{applied}{separator}{deleted}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_invalid_object() {
        let body = json!({ "objects": [{}, { "kind": "account", "name": "bob" }] });
        let text =
            "- {kind: account, name: ann}\n- kind: account\n  name: bob\n  spec:\n    y: 1\n    x: [a,\n      b]";
        let message = |path: &str| {
            let response = argosy_api::Problem::invalid(path, "is bad").to_json().to_string();
            name_object(CliError::from_response(422, response.as_bytes()), text, &body).message
        };
        assert_eq!(
            message("objects[1].spec.x[1]"),
            "line 7: account `bob`: `spec.x[1]` is bad"
        );
        assert_eq!(message("objects[0].kind"), "`objects[0].kind` is bad");
    }

    #[track_caller]
    fn check(text: &str, expected: Result<&[&str], &str>) {
        match (Manifest::parse(text), expected) {
            (Ok(manifest), Ok(names)) => {
                let found: Vec<_> = manifest
                    .objects
                    .iter()
                    .map(|object| object["name"].as_str().unwrap())
                    .collect();
                assert_eq!(found, names, "{text}");
            }
            (Err(error), Err(fragment)) => assert!(error.message.contains(fragment), "{text}: {error}"),
            (found, _) => panic!("{text}: {found:?}"),
        }
    }

    #[test]
    fn summarizes_applied_and_deleted_objects() {
        let manifest = |text: &str| Manifest::parse(text).unwrap().summary();
        assert_eq!(manifest("kind: account\nname: a\n"), "account `a` applied");
        assert_eq!(
            manifest(r#"{"objects": [{"kind": "k", "name": "a"}], "deletes": [{"kind": "k", "name": "b"}]}"#),
            "k `a` applied; k `b` deleted"
        );
        let many = format!("[{}]", vec![r#"{"kind": "k", "name": "a"}"#; 20].join(","));
        assert_eq!(manifest(&many), "20 objects applied");
    }

    #[test]
    fn unknown_batch_outcome_suggests_reapplying_file() {
        let message = |exit| {
            batch_error(CliError::new(exit, "failed").with_hint("retry with --request-id 12"))
                .hint
                .unwrap()
        };
        assert!(message(Exit::Unknown).contains("the same file"));
        assert!(
            message(Exit::Failed).contains("--request-id"),
            "other errors must be unchanged"
        );
    }

    #[test]
    fn parses_json_yaml_lists_and_documents() {
        check(r#"{"kind": "account", "name": "a", "spec": {}}"#, Ok(&["a"]));
        check(r#"[{"name": "a"}, {"name": "b"}]"#, Ok(&["a", "b"]));
        check("kind: account\nname: a\nspec: {}\n", Ok(&["a"]));
        check("---\nname: a\n---\nname: b\n---\n", Ok(&["a", "b"]));
        check("- name: a\n- name: b\n", Ok(&["a", "b"]));
        check(r#"{"revision": 3, "objects": [{"name": "a"}]}"#, Ok(&["a"]));
        check(
            r#"{"objects": [{"name": "a"}], "deletes": [{"name": "b"}]}"#,
            Ok(&["a"]),
        );
        check(r#"{"objects": {}}"#, Err("must be a list"));
        check("objects: [{name: a}]\nfolders: {a: [/in]}", Ok(&["a"]));
        check("folders: [/in]", Err("must map account names"));
        check("nam: alice\n", Err("unknown field `nam`"));
        check("", Err("no object"));
        check("just text", Err("must be an object"));
        check("{\"a\": ", Err("invalid JSON or YAML"));
    }
}
