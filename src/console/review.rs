//! Shows the diff of a change, saves it once that is confirmed, and reports which nodes have applied it.
//!
//! The dialog is placed inside the form, and its button submits the form again with the field `confirm`. So no node
//! keeps state between the two requests, and no response contains the secrets in the form.

use argosy_model::schema::variant;
use argosy_util::crypto::sha256;

use crate::diff::ObjectDiff;
use crate::prelude::*;

/// The query of a write whose response has the state of every node.
pub const WAIT: &str = "wait=enforced";
/// Maximum number of objects whose diff a dialog shows.
const MAX_SHOWN_OBJECTS: usize = 50;

/// Objects to write and delete in one transaction.
pub struct Change {
    /// A warning for the dialog, or nothing.
    pub notice: &'static str,
    title: String,
    done: String,
    objects: Vec<Value>,
    deletes: Vec<Value>,
    expected: Vec<Value>,
}

impl Change {
    /// Starts a change. `title` is the heading of the dialog, and `done` is the URL to open after saving.
    pub fn new(title: impl ToString, done: impl ToString) -> Self {
        Self {
            notice: "",
            title: title.to_string(),
            done: done.to_string(),
            objects: Vec::new(),
            deletes: Vec::new(),
            expected: Vec::new(),
        }
    }

    /// Writes an object, provided that it still has `revision`. With 0, it must not exist.
    pub fn put(&mut self, kind: Kind, name: &str, spec: Value, revision: u64) {
        let mut object = json!({ "kind": kind, "name": name });
        object["spec"] = spec;
        self.objects.push(object);
        self.expected
            .push(json!({ "kind": kind, "name": name, "revision": revision }));
    }

    /// Deletes an object, provided that it still has `revision`.
    pub fn delete(&mut self, kind: Kind, name: &str, revision: u64) {
        self.deletes.push(json!({ "kind": kind, "name": name }));
        self.expected
            .push(json!({ "kind": kind, "name": name, "revision": revision }));
    }
}

/// The result of one submission.
pub enum Step {
    /// Nothing was saved. The dialog shows the diff or a concurrent edit.
    Dialog(Response),
    /// The change was saved, and this is the API's response.
    Applied(Value),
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
    diffs: Vec<ObjectDiff>,
    count: usize,
    yaml: String,
}

impl Review {
    /// Describes the `changes` of a plan. `objects` have the specs of those that are created.
    pub fn new(ctx: &Context, changes: &[Value], objects: &[Value]) -> Self {
        let mut review = Self::default();
        for change in changes.iter().filter(|change| change["action"] != "unchanged") {
            review.count += 1;
            let Some(kind) = Kind::parse(&change.text("kind")).filter(|_| review.count <= MAX_SHOWN_OBJECTS) else {
                continue;
            };
            let spec = find(objects, change).at("spec");
            let mut diff = ObjectDiff::new(ctx, change, spec);
            // Computed fields, such as a generated key, get other values when the change is saved.
            let schema = ctx.form_schema(kind, spec);
            diff.fields
                .retain(|field| variant(&schema, spec)["properties"][&field.path]["readOnly"] != true);
            // Settings that were never saved have their defaults.
            if kind.metadata().singleton.is_some() && diff.action == "create" && diff.fields.is_empty() {
                review.count -= 1;
                continue;
            }
            if !spec.is_null() {
                review.yaml += &format!("---\n{}", ctx.to_yaml(kind, &change.text("name"), spec));
            }
            review.diffs.push(diff);
        }
        review
    }
}

/// Returns the entry of `objects` that has the kind and name of `key`, or null.
fn find<'a>(objects: &'a [Value], key: &Value) -> &'a Value {
    let is_same = |object: &&Value| object["kind"] == key["kind"] && object["name"] == key["name"];
    objects.iter().find(is_same).unwrap_or(&Value::Null)
}

/// Returns the value with which a form confirms a change that was reviewed in `state`, which must contain no secret. If
/// the state is different by then, the change is reviewed again.
pub fn confirmation(state: &Value) -> String {
    hex::encode(sha256(state.to_string().as_bytes()))
}

/// Reviews or saves `change`, and responds with the dialog for either.
pub async fn respond(ctx: &Context, change: &Change) -> Result {
    match submit(ctx, change).await? {
        Step::Dialog(response) => Ok(response),
        Step::Applied(reply) => applied(change, &reply),
    }
}

/// Saves `change` if the form confirms it, and otherwise returns the dialog with its diff.
///
/// # Errors
/// Returns the API's objection. Its `field` is `name` or a dotted path such as `spec.mounts.0.path`.
pub async fn submit(ctx: &Context, change: &Change) -> Result<Step> {
    let body = json!({ "objects": change.objects, "deletes": change.deletes, "expected": change.expected });
    let confirmation = confirmation(&body["expected"]);
    let is_confirmed = ctx.form.get("confirm") == confirmation;
    let path = format!("/apply?{}", if is_confirmed { WAIT } else { "dry_run=true" });
    let error = match ctx.post(&path, &body).await {
        Ok(reply) if is_confirmed => return Ok(Step::Applied(reply)),
        Ok(reply) => {
            let review = Review {
                title: change.title.clone(),
                notice: change.notice,
                verb: if change.objects.is_empty() { "Delete" } else { "Save" },
                confirmation,
                ..Review::new(ctx, reply.items("plan.changes"), &change.objects)
            };
            return render(&review).map(Step::Dialog);
        }
        Err(error) => error,
    };
    let expected = find(&change.expected, &error.problem["object"]);
    let is_singleton = Kind::parse(&expected.text("kind")).is_some_and(|kind| kind.metadata().singleton.is_some());
    match error.code() {
        "precondition-failed" | "not-found" if expected.number("revision") > 0 || is_singleton => {
            conflict(ctx, expected).await.map(Step::Dialog)
        }
        _ => Err(relative_to_object(error)),
    }
}

/// Tells `console.js` to show `reason` at the input with the ID `input`.
#[derive(Template)]
#[template(
    source = r#"<p hidden data-invalid-input="{{ input }}">{{ reason }}</p>"#,
    ext = "html"
)]
pub struct InvalidInput {
    /// The ID of the input.
    pub input: String,
    /// What is wrong with its value.
    pub reason: String,
}

/// Shows `error` at the input that caused it. `inputs` pairs the start of a field's path with the ID of its input.
pub fn reject(error: Error, inputs: &[(&str, &str)]) -> Result {
    let field = error.problem.text("field");
    let Some((_, input)) = inputs.iter().find(|(path, _)| field.starts_with(path)) else {
        return Err(error);
    };
    render(&InvalidInput {
        input: (*input).to_owned(),
        reason: crate::html::capitalize(error.to_string().replace(&format!("`{field}`"), "this")),
    })
}

/// Rewrites a field such as `objects[0].spec.mounts[1].path` as `spec.mounts.1.path`, and keeps it as `full_field`.
fn relative_to_object(mut error: Error) -> Error {
    let field = error.problem.text("field");
    if let Some((_, relative)) = field.split_once("].") {
        let relative = relative.replace('[', ".").replace(']', "");
        error.problem["detail"] = error.to_string().replace(&field, &relative).into();
        error.problem["field"] = relative.into();
        error.problem["full_field"] = field.as_str().into();
    } else if error.problem.flag("exists") {
        let object = &error.problem["object"];
        let detail = format!(
            "{} `{}` already exists; choose another name",
            object.text("kind"),
            object.text("name")
        );
        error.problem["detail"] = detail.into();
        error.problem["field"] = "name".into();
    }
    error
}

#[derive(Template)]
#[template(path = "review/conflict.html")]
struct Conflict {
    /// The newest entry of the object's history, or null.
    latest: Value,
    diff: Option<ObjectDiff>,
    /// The URL that moves a generated form to the current revision, or an empty string.
    rebase_url: String,
}

/// Shows what has happened to an object since the `expected` revision.
async fn conflict(ctx: &Context, expected: &Value) -> Result {
    let (kind, name, from) = (expected.text("kind"), expected.text("name"), expected.text("revision"));
    let history = ctx
        .get(&url("/history", &[("kind", &kind), ("name", &name), ("limit", "1")]))
        .await?;
    // The history may no longer reach back to that revision.
    let diff = ctx
        .get(&url(
            "/history/diff",
            &[("kind", &kind), ("name", &name), ("from", &from)],
        ))
        .await;
    let latest = find(history.items("entries"), expected).clone();
    render(&Conflict {
        rebase_url: match ctx.form.has("base") && latest["action"] != "delete" {
            true => format!("{}?rebase=1", ctx.uri.path()),
            false => String::new(),
        },
        latest,
        diff: diff.ok().map(|diff| ObjectDiff::new(ctx, &diff, &Value::Null)),
    })
}

#[derive(Template)]
#[template(path = "review/applied.html")]
struct Applied<'a> {
    done: &'a str,
    reply: &'a Value,
    /// The name and state of each node that has not applied the change.
    lagging: Vec<(&'a String, &'a Value)>,
}

/// Responds with the dialog that reports a saved change and shows new tokens.
pub fn applied(change: &Change, reply: &Value) -> Result {
    let lagging = nodes(reply).filter(|(_, node)| node["state"] != "enforced").collect();
    render(&Applied {
        done: &change.done,
        reply,
        lagging,
    })
}

/// Summarizes the response to a write with [`WAIT`]: `Applied on 3 of 3 nodes`.
pub fn enforcement(reply: &Value) -> String {
    let (enforced, all) = (
        nodes(reply).filter(|(_, node)| node["state"] == "enforced").count(),
        nodes(reply).count(),
    );
    format!(
        "Applied on {enforced} of {all} {}",
        if all == 1 { "node" } else { "nodes" }
    )
}

fn nodes(reply: &Value) -> impl Iterator<Item = (&String, &Value)> {
    reply["enforced"].as_object().into_iter().flatten()
}
