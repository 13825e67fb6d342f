//! The documentation of this release, for networks without access to the Internet.

use argosy_model::path::VirtualPath;
use http::header;
use pulldown_cmark::{Alignment, Event, Options, Parser, Tag, TagEnd};

use crate::prelude::*;

/// The path and the Markdown of each page.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/docs.rs"));
/// The path and the PNG data of each image.
const IMAGES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/images.rs"));

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/docs/{*path}", get(show))
}

/// Returns the Markdown of the page at `path`, such as `how-to/ldap.md`.
pub fn find(path: &str) -> Option<&'static str> {
    PAGES.iter().find(|(known, _)| *known == path).map(|(_, text)| *text)
}

fn find_image(path: &str) -> Option<&'static [u8]> {
    IMAGES.iter().find(|(known, _)| *known == path).map(|(_, data)| *data)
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
    if let Some(image) = find_image(&path) {
        return Ok(([(header::CONTENT_TYPE, "image/png")], image).into_response());
    }
    let (title, text) = find(&path)
        .and_then(|text| text.split_once('\n'))
        .ok_or_else(Error::not_found)?;
    render(&DocsPage {
        ctx: &ctx,
        title: title.trim_start_matches("# "),
        html: to_html(&path, text),
    })
}

/// Returns whether the console has the target of `link`, which is relative to the page at `path`.
fn is_embedded(path: &str, link: &str) -> bool {
    let file = link.split('#').next().unwrap_or_default();
    let exists = |target: &str| find(target).is_some() || find_image(target).is_some();
    let target = VirtualPath::resolve(&VirtualPath::root(), format!("{path}/../{file}").as_bytes());
    file.is_empty() || target.is_ok_and(|target| exists(target.to_string().trim_start_matches('/')))
}

/// Converts the Markdown of the page at `path`. A link or an image whose target is not embedded becomes its text.
fn to_html(path: &str, text: &str) -> String {
    let mut events = Vec::new();
    let mut keeps_image = false;
    let mut keeps_link = false;

    for (mut event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&text[range]).into()),
            // The content security policy forbids the `style` attribute.
            Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
            Event::Start(Tag::Link { dest_url, .. }) => {
                keeps_link = dest_url.starts_with("https:") || is_embedded(path, dest_url)
            }
            Event::Start(Tag::Image { dest_url, .. }) => keeps_image = is_embedded(path, dest_url),
            _ => {}
        }

        match event {
            Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image) if !keeps_image => {}
            Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link) if !keeps_link => {}
            event => events.push(event),
        }
    }

    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events.into_iter());
    html.replace("<table>", r#"<div class="table" tabindex="0"><table>"#)
        .replace("</table>", "</table></div>")
}

/// Returns the ID that mdBook gives to a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.replace(
        |character: char| !character.is_alphanumeric() && !"-_".contains(character),
        "",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_embedded_images_are_shown() {
        for (source, expected) in [
            (
                "../images/web-client.png",
                r#"<img src="../images/web-client.png" alt="Files" />"#,
            ),
            ("../images/missing.png", "Files"),
            ("https://example.org/images/web-client.png", "Files"),
        ] {
            let html = to_html("how-to/page.md", &format!("![Files]({source})"));
            assert_eq!(html, format!("<p>{expected}</p>\n"));
        }
    }
}
