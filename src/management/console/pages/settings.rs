//! The index of everything that has no entry in the sidebar.

use std::sync::LazyLock;

use crate::form::{form_schema, layout};
use crate::navigation::{SETTINGS, collection_url};
use crate::prelude::*;

/// The tab with the fields that no other tab has.
const ADVANCED: &str = "Advanced";

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/settings", get(index))
}

/// A line of the index.
pub struct Link {
    pub label: &'static str,
    pub href: String,
    pub description: &'static str,
    is_off: bool,
}

/// Returns the URL of a tab of the cluster's settings.
pub fn tab_url(tab: &str) -> String {
    url(&collection_url(Kind::Settings), &[("tab", tab)])
}

/// Returns the tab of the cluster's settings that has the field with the dotted `path`.
pub fn tab_of(path: &str) -> &'static str {
    static SCHEMA: LazyLock<Value> = LazyLock::new(|| form_schema(Kind::Settings, &json!({})));
    let name = path.split('.').next().unwrap_or_default();
    let tabs = layout::tabs(Kind::Settings);
    let mut tab = tabs
        .iter()
        .find(|(_, fields)| fields.split(' ').any(|field| field == name));
    if SCHEMA["properties"][name]["x-rank"].is_number() {
        tab = tab.or(tabs.first());
    }
    tab.map_or(ADVANCED, |&(label, _)| label)
}

fn describe(tab: &str) -> &'static str {
    match tab {
        "General" => "Your organization, public address, time zone and mail",
        "Passwords" => "The password policy, and unused accounts",
        "Second factor" => "Who must use MFA",
        "Failed logins" => "Delays and automatic lockout",
        "Audit log" => "How long events are kept",
        "Approval" => "Require a second person for changes; needs two owners",
        "Uploads" => "Temporary names and memory",
        ADVANCED => "The console’s certificate and sessions, and metrics",
        _ => "",
    }
}

/// Returns a link to each tab of the cluster's settings, if the administrator can see them.
pub fn sections(ctx: &Context) -> Vec<Link> {
    if !ctx.can_list(Kind::Settings) {
        return Vec::new();
    }
    let tabs = layout::tabs(Kind::Settings).iter().map(|&(label, _)| label);
    let links = tabs.chain([ADVANCED]).map(|label| Link {
        label,
        href: tab_url(label),
        description: describe(label),
        is_off: !ctx.has_approval && label == tab_of("approval"),
    });
    links.collect()
}

#[derive(Template)]
#[template(path = "settings.html")]
struct IndexPage<'a> {
    ctx: &'a Context,
    groups: Vec<(&'static str, Vec<Link>)>,
}

async fn index(ctx: Context) -> Result {
    let mut groups: Vec<(&'static str, Vec<Link>)> = Vec::new();
    for group in SETTINGS {
        let links = ctx.pages(group).into_iter().map(|page| Link {
            label: page.label,
            href: format!("/console{}", page.path),
            description: page.description,
            is_off: !ctx.has_tenants && page.path == "/resources/tenants",
        });
        groups.push((group.heading, links.collect()));
    }
    groups.push(("Cluster settings", sections(&ctx)));
    groups.retain(|(_, links)| !links.is_empty());
    render(&IndexPage { ctx: &ctx, groups })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tab_has_a_description() {
        for (label, _) in layout::tabs(Kind::Settings) {
            assert!(!describe(label).is_empty(), "{label}");
        }
    }
}
