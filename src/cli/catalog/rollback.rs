//! `argosy rollback REVISION`: makes objects what they were, as one more change.

use std::io::{BufRead, IsTerminal, Read};

use clap::Args;
use http::Method;
use serde_json::{Value, json};

use super::plan;
use crate::cli::error::CliError;
use crate::cli::output::{self, Format, diff};
use crate::cli::parse::{self, ValueError};
use crate::cli::resource::edit::{self, ChangeArgs};
use crate::cli::{Context, Run};

const PATH: &str = "/api/v1/rollback";
/// The most that is read of an answer to a question, in bytes.
const ANSWER_BYTES_MAX: u64 = 100;

/// Options of `rollback`.
#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// Back to what was after this revision
    revision: u64,
    /// Only this object, as KIND/NAME; can be repeated
    #[arg(long, value_name = "KIND/NAME", value_parser = object)]
    object: Vec<Value>,
    /// Take back passwords, keys, tokens, trust in authorities, bans and switches as well, which otherwise stay as they are
    #[arg(long)]
    with_credentials: bool,
    /// Show what would be changed, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do it without asking; must be given where there is no terminal to ask on
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

fn object(text: &str) -> Result<Value, ValueError> {
    let (kind, name) = text
        .split_once('/')
        .ok_or(ValueError::Expected("the form KIND/NAME, such as account/alice"))?;
    Ok(json!({ "kind": parse::kind(kind)?.as_str(), "name": parse::name(name)? }))
}

impl Run for RollbackArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let body = json!({
            "revision": self.revision,
            "objects": self.object,
            "with_credentials": self.with_credentials,
        });
        if self.dry_run {
            return plan::show(context.format, &plan::of(context, PATH, &body).await?);
        }
        if !self.yes {
            if !std::io::stdin().is_terminal() {
                let advice = "a rollback is asked about first, and there is no terminal: look at it with --dry-run, \
                              then give --yes";
                return Err(CliError::usage(advice));
            }
            let planned = plan::of(context, PATH, &body).await?;
            eprint!("{}Do this? [y/N] ", diff::all_told(&planned["plan"]));
            if !agreed() {
                return Err(CliError::failed("nothing was changed"));
            }
        }
        let path = edit::with_query(PATH, &self.change.query());
        let headers = [self.change.request()?];
        let answer = context
            .client
            .send(Method::POST, &path, &headers, Some(&body))
            .await?
            .body;
        if context.format == Format::Table {
            plan::show(context.format, &answer)?;
            left(&answer["skipped"], self.with_credentials)?;
        }
        edit::done(context, &format!("back to revision {}", self.revision), &answer)
    }
}

fn agreed() -> bool {
    let mut line = String::new();
    let read = std::io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut line);
    read.is_ok() && matches!(line.trim(), "y" | "Y" | "yes")
}

/// What was not taken back; some of it never is.
fn left(objects: &Value, with_credentials: bool) -> Result<(), CliError> {
    let advice = match with_credentials {
        true => "",
        false => " (--with-credentials takes that back too)",
    };
    let mut text = String::new();
    for object in objects.as_array().into_iter().flatten() {
        let fields = object["fields"].as_array().into_iter().flatten();
        let fields: Vec<_> = fields.map(output::word).collect();
        text += &format!(
            "{} `{}` keeps {}{advice}\n",
            output::word(&object["kind"]),
            output::word(&object["name"]),
            fields.join(", ")
        );
    }
    output::emit(&text)
}
