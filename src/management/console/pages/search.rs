//! The keyboard search over pages, objects, directory users and files.

use std::time::Duration;

use argosy_api::files::{ListFiles, TrackingFilter};

use crate::html::{label, relative_time};
use crate::navigation::{SECTIONS, object_url};
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of objects of one kind in the results.
const MAX_OBJECTS: usize = 6;
/// Maximum number of list requests for one kind. Each scans 20,000 objects.
const MAX_REQUESTS: usize = 10;
/// Maximum length of the search text, in characters.
const MAX_TEXT_CHARS: usize = 60;
/// Shorter text is not searched for in the audit log.
const MIN_AUDIT_TEXT_BYTES: usize = 3;
/// Time that the results wait for the audit log.
const AUDIT_DEADLINE: Duration = Duration::from_secs(2);

/// Returns the route of the results.
pub fn routes() -> Router {
    Router::new().route("/console/search", get(search))
}

struct Match {
    name: String,
    category: String,
    href: String,
}

#[derive(Template)]
#[template(path = "search.html")]
struct Results<'a> {
    text: &'a str,
    matches: Vec<Match>,
}

async fn search(ctx: Context) -> Result {
    let text: String = ctx.query.get("q").trim().chars().take(MAX_TEXT_CHARS).collect();
    let links = SECTIONS.iter().flat_map(|section| ctx.pages(section));
    let mut pages = Vec::from_iter(links.map(|page| (page.label, page.path, page.keywords)));
    pages.extend(
        ctx.can_operate()
            .then_some(("New partner", "/partners/new", "add onboard user account as2")),
    );
    if ctx.can_write(Kind::Transfer) {
        pages.extend([
            ("New transfer", "/transfers/new", "push pull move dispatch"),
            ("New event handler", "/recipes", "email siem webhook notify"),
        ]);
    }
    pages.extend(ctx.can_own().then_some(("Setup", "/setup", "")));
    pages.extend([
        ("Your profile", "/profile", "time zone"),
        ("Documentation", "/docs/SUMMARY.md", "help guides"),
    ]);
    let lower = text.to_lowercase();
    pages.retain(|(name, _, keywords)| {
        lower
            .split(' ')
            .all(|word| name.to_lowercase().contains(word) || keywords.contains(word))
    });
    pages.sort_by_key(|(name, _, keywords)| (!name.to_lowercase().contains(&lower), keywords.find(&lower)));
    let mut matches = Vec::from_iter(pages.into_iter().map(|(name, path, _)| Match {
        name: name.to_owned(),
        category: "Page".to_owned(),
        href: format!("/console{path}"),
    }));
    for kind in Kind::ALL
        .into_iter()
        .filter(|kind| !text.is_empty() && kind.metadata().singleton.is_none())
    {
        let list = list_local(kind, first(MAX_OBJECTS));
        let found = ctx.search(list, &text, MAX_REQUESTS).await?;
        matches.extend(found.objects.iter().map(|object| Match {
            name: object.name.to_string(),
            category: label(kind.metadata().name),
            href: object_url(kind, object.name.as_str()),
        }));
    }
    if ctx.is_auditor() && text.len() >= MIN_AUDIT_TEXT_BYTES {
        let _ = tokio::time::timeout(AUDIT_DEADLINE, add_from_audit_log(&ctx, &text, &mut matches)).await;
    }
    // A partner comes before its objects of the same name.
    let partner = object_url(Kind::Partner, &text);
    matches.sort_by_key(|found| (!found.name.eq_ignore_ascii_case(&text), found.href != partner));
    render(&Results {
        text: ctx.query.get("q"),
        matches,
    })
}

async fn add_from_audit_log(ctx: &Context, text: &str, matches: &mut Vec<Match>) -> Result<()> {
    let users = if ctx.is_limited() {
        Vec::new()
    } else {
        super::directory::find(ctx, text, first(MAX_OBJECTS)).await?.users
    };
    matches.extend(users.into_iter().map(|user| Match {
        href: url("/console/directory", &[("q", &user.name)]),
        category: format!("User of {}", user.provider.unwrap_or_default()),
        name: user.name,
    }));
    let filter = TrackingFilter {
        name: Some(text.to_owned()),
        ..TrackingFilter::default()
    };
    let files = ctx
        .call(ListFiles {
            filter,
            period: Default::default(),
            page: first(MAX_OBJECTS),
        })
        .await?
        .files;
    matches.extend(files.into_iter().map(|file| Match {
        category: format!("File, {}", relative_time(file.arrived_at.to_rfc3339())),
        href: super::files::href(&file.id),
        name: file.name,
    }));
    Ok(())
}
