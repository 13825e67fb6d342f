//! The keyboard search over pages and the names of objects.

use crate::html::label;
use crate::navigation::object_url;
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of objects of one kind in the results.
const MAX_OBJECTS: usize = 6;
/// Maximum number of list requests for one kind. Each scans 20,000 objects.
const MAX_REQUESTS: usize = 10;
/// Maximum length of the search text, in characters.
const MAX_TEXT_CHARS: usize = 60;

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
    let links = ctx
        .sections()
        .into_iter()
        .flat_map(|(_, links)| links)
        .chain(ctx.other_kinds());
    let mut pages: Vec<_> = links.map(|link| (link.label, link.href)).collect();
    let tasks = [
        ("New partner", "/console/partners/new", ctx.can_operate()),
        ("Setup", "/console/setup", ctx.can_own()),
        ("Your profile", "/console/profile", true),
    ];
    pages.extend(
        tasks
            .iter()
            .filter(|task| task.2)
            .map(|(name, href, _)| (name.to_string(), href.to_string())),
    );
    pages.retain(|(name, _)| name.to_lowercase().contains(&text.to_lowercase()));
    let category = || "Page".to_owned();
    let mut matches: Vec<_> = pages
        .into_iter()
        .map(|(name, href)| Match {
            name,
            category: category(),
            href,
        })
        .collect();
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
    matches.sort_by_key(|found| !found.name.eq_ignore_ascii_case(&text));
    render(&Results {
        text: ctx.query.get("q"),
        matches,
    })
}
