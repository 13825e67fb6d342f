//! `argosy apply -f FILE`: objects from a file, all in one change.

use std::collections::BTreeSet;
use std::path::PathBuf;

use argosy_model::catalog::limits::STEPS_MAX;
use clap::Args;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::plan;
use crate::cli::error::{CliError, Exit};
use crate::cli::limits::{BATCH, NAMED_MAX, OBJECTS_BYTES_MAX};
use crate::cli::resource::edit::{self, ChangeArgs};
use crate::cli::{Context, Run, input, output};

/// Options of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// JSON or YAML: one object, a list of them, or several YAML documents; `-` for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Show what would be changed, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Send many objects as several changes, one after the other; if one is refused, those before it stay made
    #[arg(long, conflicts_with_all = ["dry_run", "request_id"])]
    batched: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Where several objects are changed together.
pub const PATH: &str = "/api/v1/apply";

/// What a file asks for.
#[derive(Debug, Default, PartialEq)]
struct Manifest {
    objects: Vec<Value>,
    deletes: Vec<Value>,
    expected: Vec<Value>,
}

impl Run for ApplyArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let manifest =
            Manifest::read(&input::text_up_to(&self.file, OBJECTS_BYTES_MAX)?).map_err(|error| CliError {
                message: format!("{}: {}", self.file.display(), error.message),
                ..error
            })?;
        let body = json!({ "objects": manifest.objects, "deletes": manifest.deletes, "expected": manifest.expected });
        if self.dry_run {
            return plan::show(context.format, &plan::of(context, PATH, &body).await?);
        }
        let steps = manifest.objects.len() + manifest.deletes.len();
        if self.batched && (manifest.objects.len() > BATCH || steps > STEPS_MAX) {
            return apply_in_batches(context, manifest, &self.change).await;
        }
        let path = edit::with_query(PATH, &self.change.query());
        let headers = [self.change.request()?];
        let answer = context.client.send(Method::POST, &path, &headers, Some(&body)).await?;
        edit::done(context, &manifest.sentence(), &answer.body)
    }
}

/// Applies the objects in portions; then the deletes.
async fn apply_in_batches(context: &Context, manifest: Manifest, change: &ChangeArgs) -> Result<(), CliError> {
    if !manifest.expected.is_empty() {
        return Err(CliError::usage("`expected` holds for one change; leave out --batched"));
    }
    let path = edit::with_query(PATH, &change.query());
    let empty: &[Value] = &[];
    // Last, and in a part of their own: one of them may be what this command shows to the cluster, with another secret.
    let is_proof = |object: &Value| object["kind"] == "administrator" || object["kind"] == "api-token";
    let (proofs, others): (Vec<_>, Vec<_>) = in_order(manifest.objects).into_iter().partition(is_proof);
    let puts = others
        .chunks(BATCH)
        .chain(proofs.chunks(BATCH))
        .map(|part| (part, empty));
    let deletes = manifest.deletes.chunks(BATCH).map(|part| (empty, part));
    let mut behind = None;
    for (objects, deletes) in puts.chain(deletes) {
        let body = json!({ "objects": objects, "deletes": deletes });
        let headers = [change.request()?];
        let answer = context.client.send(Method::POST, &path, &headers, Some(&body)).await;
        let answer = answer.map_err(batch_error)?;
        let sentence = match deletes.len() {
            0 => format!("{} objects are applied", objects.len()),
            count => format!("{count} objects are deleted"),
        };
        output::emit(output::beginning(context.format))?;
        match edit::done(context, &sentence, &answer.body) {
            // This part is made, and a node that is down enforces it later: no reason to leave out those after it.
            Err(error) if error.exit == Exit::Partly => behind = Some(error),
            told => told?,
        }
    }
    behind.map_or(Ok(()), Err)
}

/// Each part has an id of its own, so that none can be given for the whole: the same file is applied again.
fn batch_error(error: CliError) -> CliError {
    if error.exit != Exit::Unknown {
        return error;
    }
    let message = "it is not known whether this part was applied. Apply the same file again: what is made stays so";
    CliError {
        message: message.to_owned(),
        ..error
    }
}

/// Puts each object behind the groups and roles that it names and that come too: an export has them by name, and one of
/// a later part is not there yet. The rest keeps its order; a circle is the cluster's to refuse.
fn in_order(mut left: Vec<Value>) -> Vec<Value> {
    let mut ordered = Vec::with_capacity(left.len());
    while !left.is_empty() {
        let (groups, roles) = (names_of("group", &left), names_of("role", &left));
        let waits = |object: &Value| {
            let names = |list: &str, coming: &BTreeSet<String>| {
                let names = object["spec"][list].as_array().into_iter().flatten();
                names.filter_map(Value::as_str).any(|name| coming.contains(name))
            };
            names("groups", &groups) || names("roles", &roles)
        };
        let (later, now): (Vec<Value>, Vec<Value>) = left.into_iter().partition(waits);
        if now.is_empty() {
            ordered.extend(later);
            break;
        }
        ordered.extend(now);
        left = later;
    }
    ordered
}

fn names_of(kind: &str, objects: &[Value]) -> BTreeSet<String> {
    let of_kind = objects.iter().filter(|object| object["kind"] == kind);
    let names = of_kind.filter_map(|object| object["name"].as_str());
    names.map(str::to_owned).collect()
}

impl Manifest {
    /// Reads YAML documents, of which JSON is one form; a list counts as its entries.
    fn read(text: &str) -> Result<Self, CliError> {
        let mut manifest = Self::default();
        for document in serde_yaml_ng::Deserializer::from_str(text) {
            let value = Value::deserialize(document)
                .map_err(|error| CliError::failed("this is neither JSON nor YAML").because(error))?;
            match value {
                Value::Null => {}
                Value::Array(values) => manifest.objects.extend(values),
                // What `argosy export`, the API's lists and `apply` itself have.
                Value::Object(map) if ["kind", "name", "spec"].iter().all(|field| !map.contains_key(*field)) => {
                    manifest.take(map)?;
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
            return Err(CliError::failed("there is no object in it"));
        }
        Ok(manifest)
    }

    fn take(&mut self, mut map: serde_json::Map<String, Value>) -> Result<(), CliError> {
        let lists = [
            ("objects", &mut self.objects),
            ("deletes", &mut self.deletes),
            ("expected", &mut self.expected),
        ];
        for (name, list) in lists {
            match map.remove(name) {
                None => {}
                Some(Value::Array(values)) => list.extend(values),
                Some(_) => return Err(CliError::failed(format!("`{name}` must be a list"))),
            }
        }
        // Where a list was taken from, and whether it goes on, says nothing about what to make.
        for said in ["revision", "omitted", "next"] {
            map.remove(said);
        }
        match map.keys().next() {
            Some(name) => Err(CliError::failed(format!(
                "`{name}` is not known; a document has `kind`, `name` and `spec`, or lists as `objects` and `deletes`"
            ))),
            None => Ok(()),
        }
    }

    fn sentence(&self) -> String {
        let named = |object: &Value| {
            let text = |field: &str| object[field].as_str().unwrap_or("?").to_owned();
            format!("{} `{}`", text("kind"), text("name"))
        };
        let shown = |objects: &[Value], done: &str| match objects {
            [] => String::new(),
            [one] => format!("{} is {done}", named(one)),
            [_, ..] if objects.len() <= NAMED_MAX => {
                let names: Vec<_> = objects.iter().map(named).collect();
                format!("{} objects are {done}: {}", objects.len(), names.join(", "))
            }
            _ => format!("{} objects are {done}", objects.len()),
        };
        let (applied, deleted) = (shown(&self.objects, "applied"), shown(&self.deletes, "deleted"));
        let between = if applied.is_empty() || deleted.is_empty() {
            ""
        } else {
            "; "
        };
        format!("{applied}{between}{deleted}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: Result<&[&str], &str>) {
        match (Manifest::read(text), expected) {
            (Ok(manifest), Ok(names)) => {
                let found: Vec<_> = manifest
                    .objects
                    .iter()
                    .map(|object| object["name"].as_str().unwrap())
                    .collect();
                assert_eq!(found, names, "{text}");
            }
            (Err(error), Err(word)) => assert!(error.message.contains(word), "{text}: {error}"),
            (found, _) => panic!("{text}: {found:?}"),
        }
    }

    #[test]
    fn what_was_done_is_said_in_one_sentence() {
        let manifest = |text: &str| Manifest::read(text).unwrap().sentence();
        assert_eq!(manifest("kind: account\nname: a\n"), "account `a` is applied");
        assert_eq!(
            manifest(r#"{"objects": [{"kind": "k", "name": "a"}], "deletes": [{"kind": "k", "name": "b"}]}"#),
            "k `a` is applied; k `b` is deleted"
        );
        let many = format!("[{}]", vec![r#"{"kind": "k", "name": "a"}"#; 20].join(","));
        assert_eq!(manifest(&many), "20 objects are applied");
    }

    #[test]
    fn a_part_of_unknown_fate_is_repeated_with_its_file_and_not_by_an_id() {
        let told = |exit| batch_error(CliError::new(exit, "repeat it with --request-id 12")).message;
        assert!(told(Exit::Unknown).contains("the same file"));
        assert!(
            told(Exit::Failed).contains("--request-id"),
            "any other error stays as it is"
        );
    }

    #[test]
    fn what_an_object_names_comes_before_it() {
        let object = |kind: &str, name: &str, groups: &[&str]| {
            let spec = json!({ "groups": groups });
            json!({ "kind": kind, "name": name, "spec": spec })
        };
        let check = |objects: &[Value], expected: &[&str]| {
            let ordered = in_order(objects.to_vec());
            let names: Vec<_> = ordered.iter().map(|object| object["name"].as_str().unwrap()).collect();
            assert_eq!(names, expected);
        };
        let partners = [
            object("group", "acme", &["partners"]),
            object("group", "partners", &["everybody-there"]),
            object("account", "alice", &["acme"]),
            object("account", "bob", &[]),
        ];
        check(&partners, &["partners", "bob", "acme", "alice"]);
        let circle = [object("group", "a", &["b"]), object("group", "b", &["a"])];
        check(&circle, &["a", "b"]);
    }

    #[test]
    fn objects_come_as_json_or_yaml_alone_listed_or_in_documents() {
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
        check("nam: alice\n", Err("`nam` is not known"));
        check("", Err("no object"));
        check("just text", Err("must be an object"));
        check("{\"a\": ", Err("neither JSON nor YAML"));
    }
}
