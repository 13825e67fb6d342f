//! Reads single objects and paginated lists.

use std::collections::BTreeMap;

use argosy_api::ProblemCode;
use argosy_api::changes::{GetRevision, RevisionPage};
use argosy_api::objects::{GetObject, ListObjects, NamePattern, Object};
use argosy_api::options::{Consistency, Paging, ReadOptions};
use argosy_api::partners::{PartnerHealth, PartnerSummary};
use argosy_model::catalog::{Kind, ObjectId};
use argosy_model::ids::Name;
use argosy_model::schema::for_display;
use clap::Args;
use serde_json::Value;

use crate::client::Reply;
use crate::error::CliError;
use crate::output::{self, Format};
use crate::parse::ValueError;
use crate::{Context, kinds, limits, parse};

const HEALTH_VALUES: &[&str] = &["healthy", "unused", "warning", "failing", "disabled"];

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
    /// Filter by tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Filter by partner
    #[arg(long, value_name = "NAME")]
    partner: Option<String>,
    /// Filter by health, comma-separated
    #[arg(long, value_name = "HEALTH", value_delimiter = ',', ignore_case = true, value_parser = parse::one_of::<PartnerHealth>(HEALTH_VALUES))]
    health: Vec<PartnerHealth>,
    #[command(flatten)]
    read: ReadArgs,
}

impl ReadArgs {
    /// Returns the options of the request.
    pub fn options(self) -> ReadOptions {
        let mut options = ReadOptions::default();
        if self.local {
            options.consistency = Consistency::Local;
        }
        options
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

    /// Applies the filter that needs the `status` of the objects.
    pub fn retain_by_status(&self, kind: Kind, objects: &mut Vec<Value>) -> Result<(), CliError> {
        if self.health.is_empty() {
            return Ok(());
        }
        if kind != Kind::Partner {
            return Err(CliError::usage("--health applies only to partners"));
        }

        objects.retain(|object| {
            let health = &object[field!(Object, status)][field!(PartnerSummary, health)];
            self.health.iter().any(|wanted| *health == wanted.to_string())
        });
        Ok(())
    }
}

fn parse_condition(text: &str) -> Result<(String, String), ValueError> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.replace('-', "_"), value.to_owned())),
        _ => Err(ValueError::Expected("the form FILTER=VALUE")),
    }
}

/// Fetches one object.
pub async fn get(context: &Context, kind: Kind, name: &Name) -> Result<Reply<Object>, CliError> {
    let name = name.clone();
    let read = ReadOptions::default();
    context.call(GetObject { kind, name, read }).await
}

/// Warns of each name in a filter that no partner has. It is not an error, because a deleted partner still has records.
pub async fn warn_of_unknown_partners(context: &Context, names: &[String]) {
    for text in names.iter().filter(|text| ObjectId::parse(text).is_none()) {
        let mut is_unknown = true;
        if let Ok(name) = Name::parse(text) {
            // A search must not wait for a quorum.
            let read = ReadArgs { local: true }.options();
            let found = context
                .call(GetObject {
                    kind: Kind::Partner,
                    name,
                    read,
                })
                .await;
            is_unknown = found.is_err_and(|error| error.code == Some(ProblemCode::NotFound));
        }
        if is_unknown {
            output::warn(format!(
                "no current partner is named `{text}`; see `argosy partner list`"
            ));
        }
    }
}

/// Fetches all objects of a kind that match `filter`.
pub async fn list_all(context: &Context, kind: Kind, filter: &ListArgs) -> Result<Vec<Object>, CliError> {
    let mut filters: BTreeMap<_, _> = filter.conditions.iter().cloned().collect();
    if filters.len() < filter.conditions.len() {
        return Err(CliError::failed("--where: each filter can be given only once"));
    }
    filters.extend(filter.tenant.clone().map(|tenant| ("tenant".to_owned(), tenant)));
    filters.extend(filter.partner.clone().map(|partner| ("partner".to_owned(), partner)));
    let list = |page| ListObjects {
        kind,
        read: filter.read.options(),
        page,
        pattern: NamePattern {
            name: filter.name.clone(),
        },
        filters: filters.clone(),
    };
    Ok(context.client.list(list).await?.objects)
}

/// Fetches the objects of a kind that have the value for which `filter` asks, or all without one.
pub async fn list_where(context: &Context, kind: Kind, filter: Option<(&str, &str)>) -> Result<Vec<Object>, CliError> {
    let filters = BTreeMap::from_iter(filter.map(|(field, value)| (field.to_owned(), value.to_owned())));
    let list = |page| ListObjects {
        kind,
        read: Default::default(),
        page,
        pattern: NamePattern::default(),
        filters: filters.clone(),
    };
    Ok(context.client.list(list).await?.objects)
}

/// Fetches an object, or returns `None` if it does not exist.
pub async fn find(context: &Context, kind: Kind, name: &Name) -> Result<Option<Object>, CliError> {
    let read = GetObject {
        kind,
        name: name.clone(),
        read: Default::default(),
    };
    match context.call(read).await {
        Err(error) if error.code == Some(ProblemCode::NotFound) => Ok(None),
        found => Ok(Some(found?.value)),
    }
}

/// Fetches all changes of one revision.
pub async fn revision(context: &Context, revision: u64) -> Result<RevisionPage, CliError> {
    let limit = Some(limits::HISTORY_PAGE_SIZE);
    let get = |page| GetRevision {
        revision,
        page: Paging { limit, ..page },
    };
    context.client.list(get).await
}

/// Prints one object.
pub async fn show(context: &Context, kind: Kind, name: Name, options: ReadArgs) -> Result<(), CliError> {
    let read = options.options();
    let reply = context.call(GetObject { kind, name, read }).await?;
    let mut object = reply.json;
    if let Some(show) = kinds::extension(kind).show {
        return show(context, reply.value.name, object).await;
    }
    (kinds::extension(kind).add_status)(context, std::slice::from_mut(&mut object)).await?;
    match context.format {
        Format::Table => output::emit(&describe(kind, &object)),
        format => output::print_value(format, &object),
    }
}

/// Renders an object for reading.
pub fn describe(kind: Kind, object: &Value) -> String {
    let mut fields = for_display(kind.schema(), "", &object[field!(Object, spec)]);
    if kind.metadata().singleton.is_none() {
        fields["name"] = object[field!(Object, name)].clone();
    }
    fields[field!(Object, status)] = object[field!(Object, status)].clone();
    fields["revision"] = object[field!(Object, revision)].clone();
    if let Some(actor) = object[field!(Object, changed_by)].as_str() {
        fields["last_change"] = format!(
            "{} by {actor}",
            output::format_scalar(&object[field!(Object, changed_at)])
        )
        .into();
    }
    if let Some(source) = object.get(field!(Object, managed_by)) {
        fields[field!(Object, managed_by)] = source.clone();
    }
    (kinds::extension(kind).describe)(&mut fields);
    output::describe::render(&fields)
}
