//! `argosy watch`: streams changes to objects until interrupted.
//!
//! If the connection is lost, the watch resumes on the next server after the last revision received.

use argosy_api::Operation;
use argosy_api::objects::{Watch, WatchQuery, WatchedChange};
use argosy_model::catalog::Kind;
use clap::Args;
use serde::Deserialize;
use serde_json::Value;

use crate::client::{event_stream, unexpected_response};
use crate::error::CliError;
use crate::output::{self, Format, format_time, one_line};
use crate::{Context, Run, parse};

/// Arguments of `argosy watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// Watch only these kinds (comma-separated)
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = parse::kind)]
    kind: Vec<Kind>,
    /// Start with the changes after this revision [default: the current revision]
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
}

impl Run for WatchArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let kinds: Vec<_> = self.kind.iter().map(|kind| kind.as_str()).collect();
        let kinds = (!kinds.is_empty()).then(|| kinds.join(","));
        let query = WatchQuery { kinds, from: self.from };
        event_stream::read(
            &context.client,
            |resume| {
                let query = query.clone();
                Watch { query, resume }.to_request()
            },
            &mut event_stream::Cursor::default(),
            |name, data| match name {
                "begin" | "heartbeat" => Ok(true),
                name => print_change(context.format, name, data).map(|()| true),
            },
            |reason, revision| eprintln!("watch interrupted ({reason}); resuming after revision {revision}"),
        )
        .await
    }
}

/// Prints one change as a line of text, a line of JSON or a YAML document.
fn print_change(format: Format, name: &str, data: &Value) -> Result<(), CliError> {
    let mut document = data.clone();
    document["event"] = name.into();
    match format {
        Format::Json => output::emit(&format!("{document}\n")),
        Format::Yaml => {
            output::emit(output::document_separator(format))?;
            output::print_value(format, &document)
        }
        Format::Table => output::emit(&format!("{}\n", format_change(name, data)?)),
    }
}

fn format_change(event: &str, data: &Value) -> Result<String, CliError> {
    let change = WatchedChange::deserialize(data).map_err(unexpected_response)?;
    let by = match change
        .object
        .and_then(|object| object.changed_by.zip(object.changed_at))
    {
        Some((by, at)) => format!(" by {}, {}", one_line(&by), format_time(at)),
        None => String::new(),
    };
    let action = match event {
        "delete" => "deleted",
        _ if change.created == Some(true) => "created",
        _ => "updated",
    };
    Ok(format!(
        "{:>8}  {action} {} `{}`{by}",
        change.revision, change.kind, change.name
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn formats_change_as_one_sanitized_line() {
        let format_change = |event, data: &Value| format_change(event, data).unwrap();
        let data = json!({
            "revision": 12, "kind": "account", "name": "a",
            "object": {
                "kind": "account", "name": "a", "revision": 12, "spec": {},
                "changed_by": "anna\u{1b}", "changed_at": "2027-01-31T12:00:00.000Z",
            },
        });
        assert_eq!(
            format_change("put", &data),
            "      12  updated account `a` by anna\u{FFFD}, 2027-01-31 12:00:00 UTC"
        );
        let created = json!({ "revision": 11, "kind": "account", "name": "a", "created": true });
        assert_eq!(format_change("put", &created), "      11  created account `a`");
        let deleted = json!({ "revision": 13, "kind": "account", "name": "a" });
        assert_eq!(format_change("delete", &deleted), "      13  deleted account `a`");
    }
}
