//! Creates, patches, modifies (read-modify-write with `If-Match`) and deletes objects, and prints the result.

use argosy_model::catalog::Kind;
use clap::Args;
use http::Method;
use serde_json::{Map, Value, json};

use super::read;
use crate::catalog::apply;
use crate::client::{REQUEST_ID_HEADER, percent_encode};
use crate::error::{CliError, Exit};
use crate::output::{self, Format};
use crate::parse::ValueError;
use crate::{Context, limits, sys};

/// Options of every command that makes a change.
#[derive(Debug, Clone, Default, Args)]
pub struct ChangeArgs {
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
const HEADING: &str = "Change options";

impl ChangeArgs {
    /// Returns the request ID header, with the value of `--request-id` or a new ID.
    pub fn request_id_header(&self) -> Result<(&'static str, String), CliError> {
        let id = match &self.request_id {
            Some(id) => id.clone(),
            None => sys::new_request_id()?,
        };
        Ok((REQUEST_ID_HEADER, id))
    }

    /// Returns the request ID header for a read-modify-write, where `revision` is the newest revision of the objects
    /// that were read.
    ///
    /// A new ID ends with `revision`, so that a retry with this ID can start from the same object versions. With
    /// different content, the retry would be a different request.
    fn request_id_header_at(&self, revision: u64) -> Result<(&'static str, String), CliError> {
        if self.request_id.is_some() {
            return self.request_id_header();
        }
        let random = sys::random::<8>()?;
        Ok((
            REQUEST_ID_HEADER,
            format!("{:016x}{revision:016x}", u64::from_be_bytes(random)),
        ))
    }

    /// Returns the revision encoded in `--request-id`, on which the earlier attempt was based.
    fn base_revision(&self) -> Option<u64> {
        u64::from_str_radix(self.request_id.as_ref()?.get(16..)?, 16).ok()
    }

    /// Returns the query parameters for these options.
    pub fn query(&self) -> Vec<String> {
        match self.wait {
            true => vec!["wait=enforced".to_owned(), format!("timeout={}s", self.wait_timeout)],
            false => Vec::new(),
        }
    }
}

impl WriteArgs {
    /// Returns the request ID header and, with `--if-revision`, the `If-Match` header.
    fn headers(&self) -> Result<Vec<(&'static str, String)>, CliError> {
        let revision = self.if_revision.map(|revision| ("if-match", format!("\"{revision}\"")));
        Ok(revision.into_iter().chain([self.change.request_id_header()?]).collect())
    }

    /// Returns whether a read-modify-write may be retried after a concurrent change.
    fn allows_retry(&self) -> bool {
        self.change.request_id.is_none() && self.if_revision.is_none()
    }
}

/// Appends query parameters to a path.
pub fn with_query(path: &str, params: &[String]) -> String {
    match params {
        [] => path.to_owned(),
        params => format!("{path}?{}", params.join("&")),
    }
}

fn parse_request_id(text: &str) -> Result<String, ValueError> {
    if text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(ValueError::Expected("the 32 hexadecimal digits from the error message"))
}

/// Returns the API path of an object.
pub fn object_path(kind: Kind, name: &str) -> String {
    format!("/api/v1/{}/{}", kind.metadata().plural, percent_encode(name))
}

/// Creates an object. Fails if it already exists.
pub async fn create(
    context: &Context,
    kind: Kind,
    name: &str,
    spec: Value,
    change: &ChangeArgs,
) -> Result<Value, CliError> {
    let headers = [("if-none-match", "*".to_owned()), change.request_id_header()?];
    send(context, Method::PUT, kind, name, &headers, change, Some(spec)).await
}

/// Reads objects of one kind, applies `change` to their specs and writes them back in one transaction.
///
/// Retries if an object was changed concurrently, unless `--request-id` or `--if-revision` was given.
pub async fn modify(
    context: &Context,
    kind: Kind,
    names: &[String],
    write: &WriteArgs,
    mut change: impl FnMut(&str, &mut Value) -> Result<(), CliError>,
) -> Result<Value, CliError> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let mut objects = read_base_versions(context, kind, names, write).await?;
        for (name, object) in names.iter().zip(&mut objects) {
            change(name, &mut object["spec"])?;
            if let Some(revision) = write.if_revision
                && object["revision"] != revision
            {
                let found = &object["revision"];
                let message = format!("{} `{name}` is at revision {found}, expected {revision}", kind.as_str());
                return Err(CliError::new(Exit::Precondition, message));
            }
        }
        match write_back(context, kind, &write.change, &objects).await {
            Err(error)
                if error.status == Some(412) && write.allows_retry() && attempts < limits::MAX_CONFLICT_ATTEMPTS => {}
            result => return result,
        }
    }
}

/// Writes the modified objects, provided that their revisions have not changed since they were read.
///
/// A single object is sent to its own URL, so that a validation error refers only to its fields.
async fn write_back(context: &Context, kind: Kind, change: &ChangeArgs, objects: &[Value]) -> Result<Value, CliError> {
    let revisions = objects.iter().filter_map(|object| object["revision"].as_u64());
    let request_id = change.request_id_header_at(revisions.max().unwrap_or_default())?;
    if let [object] = objects {
        let name = object["name"].as_str().unwrap_or_default();
        let headers = [("if-match", format!("\"{}\"", object["revision"])), request_id];
        let spec = object["spec"].clone();
        return send(context, Method::PUT, kind, name, &headers, change, Some(spec)).await;
    }
    let expected_revision =
        |object: &Value| json!({ "kind": kind.as_str(), "name": object["name"], "revision": object["revision"] });
    let expected: Vec<_> = objects.iter().map(expected_revision).collect();
    // A retry must send the same body, so the status, which changes without a new revision, is not included.
    let desired = |object: &Value| json!({ "kind": kind.as_str(), "name": object["name"], "spec": object["spec"] });
    let objects: Vec<_> = objects.iter().map(desired).collect();
    let body = json!({ "objects": objects, "expected": expected });
    let path = with_query(apply::PATH, &change.query());
    let response = context
        .client
        .send(Method::POST, &path, &[request_id], Some(&body))
        .await?;
    Ok(response.body)
}

/// Returns the current objects or, when retrying with `--request-id`, the versions that the earlier attempt read.
async fn read_base_versions(
    context: &Context,
    kind: Kind,
    names: &[String],
    write: &WriteArgs,
) -> Result<Vec<Value>, CliError> {
    let mut current = Vec::with_capacity(names.len());
    for name in names {
        current.push(read::get(context, kind, name).await?.body);
    }
    let Some(revision) = write.change.base_revision() else {
        return Ok(current);
    };
    let mut earlier = Vec::with_capacity(names.len());
    for (name, object) in names.iter().zip(&current) {
        let changed_since = object["revision"].as_u64().is_some_and(|last| last > revision);
        earlier.push(match changed_since {
            true => object_at_revision(context, kind, name, revision).await?,
            false => Some(object.clone()),
        });
    }
    // The ID ends with the newest revision of the objects that were read. If no object has that revision, the ID
    // belongs to a different request.
    let earlier: Option<Vec<Value>> = earlier.into_iter().collect();
    let earlier = earlier.filter(|earlier| earlier.iter().any(|object| object["revision"] == revision));
    Ok(earlier.unwrap_or(current))
}

/// Returns an object as it was at `revision`, or `None` if it did not exist or is no longer in the history.
async fn object_at_revision(
    context: &Context,
    kind: Kind,
    name: &str,
    revision: u64,
) -> Result<Option<Value>, CliError> {
    let query = vec![
        format!("kind={}", kind.as_str()),
        format!("name={}", percent_encode(name)),
    ];
    let (changes, _) = read::fetch_pages(context, "/api/v1/history", query, "entries").await?;
    let own_changes = changes.iter().filter(|change| change["name"] == name);
    let revisions = own_changes.filter_map(|change| change["revision"].as_u64());
    let Some(next) = revisions.filter(|next| *next > revision).min() else {
        return Ok(None);
    };
    let path = format!("/api/v1/history/{next}");
    let (objects, _) =
        read::fetch_pages_with_size(context, &path, Vec::new(), "objects", limits::HISTORY_PAGE_SIZE).await?;
    let is_target = |object: &&Value| object["kind"] == kind.as_str() && object["name"] == name;
    let before = objects.iter().find(is_target).map(|object| object["before"].clone());
    Ok(before.filter(|before| {
        before["revision"]
            .as_u64()
            .is_some_and(|changed_at| changed_at <= revision)
    }))
}

/// Applies `fields` to an object's spec as a JSON merge patch (RFC 7396). An empty patch is a usage error.
pub async fn patch(
    context: &Context,
    kind: Kind,
    name: &str,
    fields: Value,
    write: &WriteArgs,
) -> Result<Value, CliError> {
    if fields.as_object().is_none_or(Map::is_empty) {
        return Err(CliError::usage(
            "no changes specified; use `--help` to list the available flags",
        ));
    }
    let headers = write.headers()?;
    send(
        context,
        Method::PATCH,
        kind,
        name,
        &headers,
        &write.change,
        Some(fields),
    )
    .await
}

/// Creates an object, or replaces the existing one with the same name.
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
    let path = with_query(&object_path(kind, name), &change.query());
    let body = spec.map(|spec| json!({ "spec": spec }));
    Ok(context.client.send(method, &path, headers, body.as_ref()).await?.body)
}

/// Prints any generated secrets, then `message` with the new revision and, with `--wait`, each node's enforcement
/// state.
pub fn print_result(context: &Context, message: &str, response: &Value) -> Result<(), CliError> {
    let revision = response["revision"].as_u64().unwrap_or_default();
    // Print secrets first, before anything else can fail.
    let has_multiple = response["secrets"].as_array().is_some_and(|secrets| secrets.len() > 1);
    for generated in response["secrets"].as_array().into_iter().flatten() {
        if context.format == Format::Table {
            match generated["secret"].as_str() {
                Some(secret) if has_multiple => {
                    let name = output::format_scalar(&generated["name"]);
                    output::emit(&format!("{name}  {secret}\n"))?;
                }
                Some(secret) => output::emit(&format!("{secret}\n"))?,
                None => output::emit("(the secret was shown only when it was created)\n")?,
            }
            eprintln!("Save the secret above; it will not be shown again.");
        }
    }
    for warning in response["warnings"].as_array().into_iter().flatten() {
        eprintln!("warning: {}", output::format_scalar(warning));
    }
    output::print_message(context.format, &format!("{message} (revision {revision})"), response)?;
    if let Some(nodes) = response["enforced"].as_object()
        && context.format == Format::Table
    {
        let rows: Vec<_> = nodes
            .iter()
            .map(|(node, state)| json!({ "node": node, "state": state["state"], "reason": state["reason"] }))
            .collect();
        output::print_rows(
            Format::Table,
            &[("NODE", "node"), ("STATE", "state"), ("REASON", "reason")],
            &rows,
            response,
        )?;
    }
    check_enforced(response)
}

/// Fails with the names of the nodes that have not enforced the change. Always succeeds without `--wait`.
pub fn check_enforced(response: &Value) -> Result<(), CliError> {
    let nodes = response["enforced"].as_object().into_iter().flatten();
    let lagging: Vec<_> = nodes
        .filter(|(_, state)| state["state"] != "enforced")
        .map(|(node, _)| node.as_str())
        .collect();
    if lagging.is_empty() {
        return Ok(());
    }
    Err(CliError::new(
        Exit::Partial,
        format!(
            "the change was committed but is not enforced on {}; run `argosy status` to see what these nodes report",
            lagging.join(", ")
        ),
    ))
}
