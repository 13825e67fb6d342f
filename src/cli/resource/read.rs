//! Reads single objects and paginated lists.

use argosy_model::catalog::Kind;
use clap::Args;
use serde_json::Value;

use super::edit::{object_path, with_query};
use crate::client::endpoint::ApiResponse;
use crate::client::percent_encode;
use crate::error::CliError;
use crate::output::{self, Format};
use crate::parse::ValueError;
use crate::{Context, kinds, limits};

/// Options of every read command.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct ReadArgs {
    /// Read from the contacted node's local state; works without a quorum
    #[arg(long)]
    local: bool,
}

/// Options of every `list` command.
#[derive(Debug, Clone, Default, Args)]
pub struct ListArgs {
    /// Filter by name; `*` matches any characters and `?` matches one
    #[arg(long, value_name = "PATTERN")]
    name: Option<String>,
    /// Filter by a condition such as enabled=true; can be repeated; an unknown filter prints the available ones
    #[arg(long = "where", value_name = "FILTER=VALUE", value_parser = parse_condition)]
    conditions: Vec<(String, String)>,
    #[command(flatten)]
    read: ReadArgs,
}

impl ReadArgs {
    /// Returns the query parameters for these options.
    pub fn query(self) -> Vec<String> {
        match self.local {
            true => vec!["consistency=local".to_owned()],
            false => Vec::new(),
        }
    }
}

impl ListArgs {
    /// Returns list options with the single filter `name=value`.
    pub fn with_filter(name: &str, value: &str) -> Self {
        Self {
            conditions: vec![(name.to_owned(), value.to_owned())],
            ..Self::default()
        }
    }

    fn query(&self) -> Vec<String> {
        let name = self.name.iter().map(|name| ("name", name.as_str()));
        let conditions = self
            .conditions
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let filters = name.chain(conditions);
        let filters = filters.map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)));
        self.read.query().into_iter().chain(filters).collect()
    }
}

fn parse_condition(text: &str) -> Result<(String, String), ValueError> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.replace('-', "_"), value.to_owned())),
        _ => Err(ValueError::Expected("the form FILTER=VALUE")),
    }
}

/// Fetches one object.
pub async fn get(context: &Context, kind: Kind, name: &str) -> Result<ApiResponse, CliError> {
    context.client.get(&object_path(kind, name)).await
}

/// Fetches all objects of a kind that match `filter`.
pub async fn list_all(context: &Context, kind: Kind, filter: &ListArgs) -> Result<Vec<Value>, CliError> {
    let path = format!("/api/v1/{}", kind.metadata().plural);
    let (objects, _) = fetch_pages(context, &path, filter.query(), "objects").await?;
    Ok(objects)
}

/// Fetches all pages at `path`. Returns the concatenated `field` arrays and the rest of the last page.
pub async fn fetch_pages(
    context: &Context,
    path: &str,
    query: Vec<String>,
    field: &str,
) -> Result<(Vec<Value>, Value), CliError> {
    fetch_pages_with_size(context, path, query, field, limits::PAGE_SIZE).await
}

/// Like [`fetch_pages`], but requests `page_size` rows per page.
pub async fn fetch_pages_with_size(
    context: &Context,
    path: &str,
    query: Vec<String>,
    field: &str,
    page_size: usize,
) -> Result<(Vec<Value>, Value), CliError> {
    let mut rows = Vec::new();
    let mut last_page = Value::Null;
    for_each_page(context, path, query, page_size, |mut page| {
        if let Value::Array(page_rows) = page[field].take() {
            rows.extend(page_rows);
        }
        last_page = page;
        true
    })
    .await?;
    Ok((rows, last_page))
}

/// Fetches the first `max_rows` rows of the paginated `field` array at `path`.
pub async fn fetch_first(
    context: &Context,
    path: &str,
    query: Vec<String>,
    field: &str,
    max_rows: usize,
) -> Result<Vec<Value>, CliError> {
    let mut rows = Vec::new();
    for_each_page(context, path, query, max_rows.min(limits::PAGE_SIZE), |mut page| {
        if let Value::Array(page_rows) = page[field].take() {
            rows.extend(page_rows);
        }
        rows.len() < max_rows
    })
    .await?;
    rows.truncate(max_rows);
    Ok(rows)
}

/// Passes each page of `page_size` rows at `path` to `on_page`, until it returns false or the list ends.
pub async fn for_each_page(
    context: &Context,
    path: &str,
    mut query: Vec<String>,
    page_size: usize,
    mut on_page: impl FnMut(Value) -> bool,
) -> Result<(), CliError> {
    query.push(format!("limit={page_size}"));
    let base_len = query.len();
    for _ in 0..limits::MAX_PAGES {
        let page = context.client.get(&with_query(path, &query)).await?.body;
        query.truncate(base_len);
        match &page["next"] {
            Value::Null => {
                on_page(page);
                return Ok(());
            }
            Value::String(next) => query.push(format!("after={}", percent_encode(next))),
            next => query.push(format!("after={next}")),
        }
        if !on_page(page) {
            return Ok(());
        }
    }
    Err(CliError::failed(format!("the list at {path} has too many pages")))
}

/// Prints one object.
pub async fn show(context: &Context, kind: Kind, name: &str, options: ReadArgs) -> Result<(), CliError> {
    let path = with_query(&object_path(kind, name), &options.query());
    let mut object = context.client.get(&path).await?.body;
    (kinds::extension(kind).add_status)(context, std::slice::from_mut(&mut object)).await?;
    match context.format {
        Format::Table => output::emit(&describe(kind, &object)),
        format => output::print_value(format, &object),
    }
}

/// Renders an object for reading.
pub fn describe(kind: Kind, object: &Value) -> String {
    let mut fields = object["spec"].clone();
    if kind.metadata().singleton.is_none() {
        fields["name"] = object["name"].clone();
    }
    fields["status"] = object["status"].clone();
    fields["revision"] = object["revision"].clone();
    if let Some(actor) = object["changed_by"].as_str() {
        fields["last_change"] = format!("{} by {actor}", output::format_scalar(&object["changed_at"])).into();
    }
    (kinds::extension(kind).describe)(&mut fields);
    output::describe::render(&fields)
}
