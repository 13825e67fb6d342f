//! Changing objects: create, patch, read-modify-write with `If-Match`, delete; telling what was done.
//!
//! Reading them is left to `read`.

use argosy_model::catalog::Kind;
use clap::Args;
use http::Method;
use serde_json::{Map, Value, json};

use super::read;
use crate::cli::catalog::apply;
use crate::cli::client::{REQUEST_ID, encoded};
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Format};
use crate::cli::parse::ValueError;
use crate::cli::{Context, limits, sys};

/// Options of every change.
#[derive(Debug, Clone, Default, Args)]
pub struct ChangeArgs {
    /// Answer once every node enforces the change, and say which does not (exit code 6 then)
    #[arg(long, help_heading = HEADING)]
    wait: bool,
    /// How long to wait, in seconds (1 to 60)
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=60), requires = "wait", help_heading = HEADING)]
    wait_timeout: u64,
    /// The id of an earlier try whose outcome is unknown: the change is made once at most
    #[arg(long, value_name = "ID", value_parser = request_id_text, help_heading = HEADING)]
    request_id: Option<String>,
}

/// Options of a change of one object.
#[derive(Debug, Clone, Default, Args)]
pub struct WriteArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Refuse (exit code 3) unless the object's last change is this revision
    #[arg(long, value_name = "REVISION", help_heading = HEADING)]
    if_revision: Option<u64>,
}

/// What stands before the options of a change in a help text.
const HEADING: &str = "How the change is made";

impl ChangeArgs {
    /// The header that names the request: the id that was given, or a new one.
    pub fn request(&self) -> Result<(&'static str, String), CliError> {
        let id = match &self.request_id {
            Some(id) => id.clone(),
            None => new_request_id()?,
        };
        Ok((REQUEST_ID, id))
    }

    /// The same for a change of what objects were at `revision`, the newest of theirs. Its id ends with that: who asks
    /// again by it makes the same change of the same content, or it would be another one.
    fn request_on(&self, revision: u64) -> Result<(&'static str, String), CliError> {
        if self.request_id.is_some() {
            return self.request();
        }
        let random = sys::random::<8>()?;
        Ok((
            REQUEST_ID,
            format!("{:016x}{revision:016x}", u64::from_be_bytes(random)),
        ))
    }

    /// The revision that an earlier try has changed.
    fn revision(&self) -> Option<u64> {
        u64::from_str_radix(self.request_id.as_ref()?.get(16..)?, 16).ok()
    }

    /// The options for the query.
    pub fn query(&self) -> Vec<String> {
        match self.wait {
            true => vec!["wait=enforced".to_owned(), format!("timeout={}s", self.wait_timeout)],
            false => Vec::new(),
        }
    }
}

impl WriteArgs {
    /// The headers that name the request, and the revision that it expects.
    fn headers(&self) -> Result<Vec<(&'static str, String)>, CliError> {
        let revision = self.if_revision.map(|revision| ("if-match", format!("\"{revision}\"")));
        Ok(revision.into_iter().chain([self.change.request()?]).collect())
    }

    /// Whether a change that came too late may be made anew.
    fn may_begin_again(&self) -> bool {
        self.change.request_id.is_none() && self.if_revision.is_none()
    }
}

/// A path with the options of its query.
pub fn with_query(path: &str, options: &[String]) -> String {
    match options {
        [] => path.to_owned(),
        options => format!("{path}?{}", options.join("&")),
    }
}

fn request_id_text(text: &str) -> Result<String, ValueError> {
    if text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(ValueError::Expected("the 32 hexadecimal digits from the error message"))
}

fn new_request_id() -> Result<String, CliError> {
    let id = sys::random::<16>()?;
    Ok(format!("{:032x}", u128::from_be_bytes(id)))
}

/// Where an object is.
pub fn path(kind: Kind, name: &str) -> String {
    format!("/api/v1/{}/{}", kind.metadata().plural, encoded(name))
}

/// Makes an object that must not exist yet.
pub async fn create(
    context: &Context,
    kind: Kind,
    name: &str,
    spec: Value,
    change: &ChangeArgs,
) -> Result<Value, CliError> {
    let headers = [("if-none-match", "*".to_owned()), change.request()?];
    send(context, Method::PUT, kind, name, &headers, change, Some(spec)).await
}

/// Reads objects of one kind, changes their specs, and writes them back: all in one change, or none. Begins again when
/// somebody else was faster.
pub async fn modify(
    context: &Context,
    kind: Kind,
    names: &[String],
    write: &WriteArgs,
    mut change: impl FnMut(&str, &mut Value) -> Result<(), CliError>,
) -> Result<Value, CliError> {
    let mut tries = 0;
    loop {
        tries += 1;
        let mut objects = begun_from(context, kind, names, write).await?;
        for (name, object) in names.iter().zip(&mut objects) {
            change(name, &mut object["spec"])?;
            if let Some(revision) = write.if_revision
                && object["revision"] != revision
            {
                let found = &object["revision"];
                let message = format!("{} `{name}` is at revision {found}, not {revision}", kind.as_str());
                return Err(CliError::new(Exit::Precondition, message));
            }
        }
        match write_back(context, kind, &write.change, &objects).await {
            Err(error) if error.status == Some(412) && write.may_begin_again() && tries < limits::STALE_TRIES_MAX => {}
            answer => return answer,
        }
    }
}

/// Puts what was read and changed, unless somebody else has changed it since. One object goes to its own place, where a
/// refusal names nothing but its fields.
async fn write_back(context: &Context, kind: Kind, change: &ChangeArgs, objects: &[Value]) -> Result<Value, CliError> {
    let revisions = objects.iter().filter_map(|object| object["revision"].as_u64());
    let request = change.request_on(revisions.max().unwrap_or_default())?;
    if let [object] = objects {
        let name = object["name"].as_str().unwrap_or_default();
        let headers = [("if-match", format!("\"{}\"", object["revision"])), request];
        let spec = object["spec"].clone();
        return send(context, Method::PUT, kind, name, &headers, change, Some(spec)).await;
    }
    let pin = |object: &Value| json!({ "kind": kind.as_str(), "name": object["name"], "revision": object["revision"] });
    let expected: Vec<_> = objects.iter().map(pin).collect();
    let body = json!({ "objects": objects, "expected": expected });
    let path = with_query(apply::PATH, &change.query());
    let answer = context
        .client
        .send(Method::POST, &path, &[request], Some(&body))
        .await?;
    Ok(answer.body)
}

/// The objects as they are; for who repeats an earlier try by its id, as they were then.
async fn begun_from(
    context: &Context,
    kind: Kind,
    names: &[String],
    write: &WriteArgs,
) -> Result<Vec<Value>, CliError> {
    let mut now = Vec::with_capacity(names.len());
    for name in names {
        now.push(read::get(context, kind, name).await?.body);
    }
    let Some(revision) = write.change.revision() else {
        return Ok(now);
    };
    let mut then = Vec::with_capacity(names.len());
    for (name, object) in names.iter().zip(&now) {
        let changed_since = object["revision"].as_u64().is_some_and(|last| last > revision);
        then.push(match changed_since {
            true => former(context, kind, name, revision).await?,
            false => Some(object.clone()),
        });
    }
    // An id ends with the newest revision of what it changed; where none has that, it is the id of something else.
    let then: Option<Vec<Value>> = then.into_iter().collect();
    let then = then.filter(|then| then.iter().any(|object| object["revision"] == revision));
    Ok(then.unwrap_or(now))
}

/// What an object was at `revision`; `None`: nothing, or that is forgotten.
async fn former(context: &Context, kind: Kind, name: &str, revision: u64) -> Result<Option<Value>, CliError> {
    let asked = vec![format!("kind={}", kind.as_str()), format!("name={}", encoded(name))];
    let (changes, _) = read::pages(context, "/api/v1/history", asked, "entries").await?;
    let its_own = changes.iter().filter(|change| change["name"] == name);
    let revisions = its_own.filter_map(|change| change["revision"].as_u64());
    let Some(next) = revisions.filter(|next| *next > revision).min() else {
        return Ok(None);
    };
    let path = format!("/api/v1/history/{next}");
    let (objects, _) = read::pages_of(context, &path, Vec::new(), "objects", limits::HISTORY_PAGE).await?;
    let is_it = |object: &&Value| object["kind"] == kind.as_str() && object["name"] == name;
    let was = objects.iter().find(is_it).map(|object| object["before"].clone());
    Ok(was.filter(|was| was["revision"].as_u64().is_some_and(|of| of <= revision)))
}

/// Changes what `given` names of an object's spec: a JSON merge patch (RFC 7396). Nothing given is wrong usage.
pub async fn patch(
    context: &Context,
    kind: Kind,
    name: &str,
    given: Value,
    write: &WriteArgs,
) -> Result<Value, CliError> {
    if given.as_object().is_none_or(Map::is_empty) {
        return Err(CliError::usage(
            "nothing to change was given; `--help` lists what can be",
        ));
    }
    let headers = write.headers()?;
    send(context, Method::PATCH, kind, name, &headers, &write.change, Some(given)).await
}

/// Makes an object, or replaces the one of that name.
pub async fn replace(
    context: &Context,
    kind: Kind,
    name: &str,
    spec: Value,
    write: &WriteArgs,
) -> Result<Value, CliError> {
    let headers = write.headers()?;
    send(context, Method::PUT, kind, name, &headers, &write.change, Some(spec)).await
}

/// Deletes an object.
pub async fn delete(context: &Context, kind: Kind, name: &str, write: &WriteArgs) -> Result<Value, CliError> {
    let headers = write.headers()?;
    send(context, Method::DELETE, kind, name, &headers, &write.change, None).await
}

async fn send(
    context: &Context,
    method: Method,
    kind: Kind,
    name: &str,
    headers: &[(&'static str, String)],
    change: &ChangeArgs,
    spec: Option<Value>,
) -> Result<Value, CliError> {
    let path = with_query(&path(kind, name), &change.query());
    let body = spec.map(|spec| json!({ "spec": spec }));
    Ok(context.client.send(method, &path, headers, body.as_ref()).await?.body)
}

/// Tells that a change was made, at which revision, and, if it was waited for, what each node has enforced.
pub fn done(context: &Context, sentence: &str, answer: &Value) -> Result<(), CliError> {
    let revision = answer["revision"].as_u64().unwrap_or_default();
    // A secret goes to standard output first, before anything else can fail.
    let several = answer["secrets"].as_array().is_some_and(|made| made.len() > 1);
    for made in answer["secrets"].as_array().into_iter().flatten() {
        if context.format == Format::Table {
            match made["secret"].as_str() {
                Some(secret) if several => {
                    let name = output::word(&made["name"]);
                    output::emit(&format!("{name}  {secret}\n"))?;
                }
                Some(secret) => output::emit(&format!("{secret}\n"))?,
                None => output::emit("(the secret was shown when it was made)\n")?,
            }
            eprintln!("Keep the line above: it is shown only now.");
        }
    }
    output::told(context.format, &format!("{sentence} (revision {revision})"), answer)?;
    if let Some(nodes) = answer["enforced"].as_object()
        && context.format == Format::Table
    {
        let rows: Vec<_> = nodes
            .iter()
            .map(|(node, state)| json!({ "node": node, "state": state["state"], "reason": state["reason"] }))
            .collect();
        output::rows(
            Format::Table,
            &[("NODE", "node"), ("STATE", "state"), ("REASON", "reason")],
            &rows,
            answer,
        )?;
    }
    enforced(answer)
}

/// Whether every node has enforced a change, if that was waited for; an error names those that have not.
pub fn enforced(answer: &Value) -> Result<(), CliError> {
    let nodes = answer["enforced"].as_object().into_iter().flatten();
    let behind: Vec<_> = nodes
        .filter(|(_, state)| state["state"] != "enforced")
        .map(|(node, _)| node.as_str())
        .collect();
    if behind.is_empty() {
        return Ok(());
    }
    Err(CliError::new(
        Exit::Partly,
        format!(
            "the change is made, but not enforced yet on {}; those nodes enforce it as soon as they can",
            behind.join(", ")
        ),
    ))
}
