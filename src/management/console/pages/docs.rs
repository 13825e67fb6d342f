//! The documentation of this release, for networks without access to the Internet.

use argosy_model::path::VirtualPath;
use pulldown_cmark::{Alignment, Event, Options, Parser, Tag, TagEnd};

use crate::prelude::*;

/// The path and the Markdown of each page.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/docs.rs"));

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/docs/{*path}", get(show))
}

/// Returns the Markdown of the page at `path`, such as `how-to/ldap.md`.
pub fn find(path: &str) -> Option<&'static str> {
    PAGES.iter().find(|(known, _)| *known == path).map(|(_, text)| *text)
}

/// Iterates over the path and the title of each page.
pub fn titles() -> impl Iterator<Item = (&'static str, &'static str)> {
    PAGES
        .iter()
        .filter_map(|&(path, text)| Some((path, text.lines().next()?.strip_prefix("# ")?)))
}

#[derive(Template)]
#[template(path = "docs.html")]
struct DocsPage<'a> {
    ctx: &'a Context,
    title: &'a str,
    html: String,
}

async fn show(ctx: Context, Path(path): Path<String>) -> Result {
    let (title, text) = find(&path)
        .and_then(|text| text.split_once('\n'))
        .ok_or_else(Error::not_found)?;
    let is_embedded = |link: &str| {
        let file = link.split('#').next().unwrap_or_default();
        let target = VirtualPath::resolve(&VirtualPath::root(), format!("{path}/../{file}").as_bytes());
        file.is_empty() || target.is_ok_and(|target| find(target.to_string().trim_start_matches('/')).is_some())
    };
    let mut events = Vec::new();
    let mut is_in_image = false;
    let mut keeps_link = false;
    for (mut event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&text[range]).into()),
            // The content security policy forbids the `style` attribute.
            Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
            Event::Start(Tag::Link { dest_url, .. }) => {
                keeps_link = dest_url.starts_with("https:") || is_embedded(dest_url)
            }
            _ => {}
        }
        match event {
            Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image) => is_in_image = !is_in_image,
            Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link) if !keeps_link => {}
            _ if is_in_image => {}
            event => events.push(event),
        }
    }
    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events.into_iter());
    let html = html
        .replace("<table>", r#"<div class="table" tabindex="0"><table>"#)
        .replace("</table>", "</table></div>");
    render(&DocsPage {
        ctx: &ctx,
        title: title.trim_start_matches("# "),
        html,
    })
}

/// Returns the ID that mdBook gives to a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.replace(
        |character: char| !character.is_alphanumeric() && !"-_".contains(character),
        "",
    )
}
