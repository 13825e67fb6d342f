//! The data and response headers shared by all pages, and the display of user-supplied names.
//!
//! The markup is in `templates`, where askama escapes every expression. Do not use the `safe` filter.

use argosy_model::ids::Name;
use argosy_util::text::visible;
use askama::Template;
use http::{StatusCode, header};

use super::{assets, branding};
use crate::connection::Connection;
use crate::response::{self, Response};

/// The Content Security Policy of all pages. It allows only this origin's scripts, styles and connections.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; \
                          connect-src 'self'; form-action 'self'; frame-src 'self' blob:; base-uri 'none'; \
                          frame-ancestors 'none'";

/// Converts a name for display. Invalid UTF-8 is replaced, and invisible characters are shown as code points.
pub fn display_name(name: impl AsRef<[u8]>) -> String {
    visible(String::from_utf8_lossy(name.as_ref()))
}

/// The data that `base.html` needs. Every page has it in a field named `layout`.
pub(super) struct Layout<'a> {
    /// The service's `brand_name`, or else the organization.
    pub(super) brand_name: Option<String>,
    /// The URL of the service's logo, if it has one.
    pub(super) logo: Option<String>,
    /// The URL of the style sheet for the service's color, if it has one.
    pub(super) theme: Option<String>,
    /// The signed-in account. Without one, the page has no header bar.
    pub(super) account: Option<&'a Name>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(connection: &Connection, account: Option<&'a Name>) -> Self {
        let http = connection.http_settings();
        let brand_name = if http.brand_name.is_empty() {
            (connection.service.node.views)().settings().organization
        } else {
            Some(http.brand_name.clone())
        };
        Self {
            brand_name: brand_name.as_ref().map(display_name),
            logo: branding::logo_url(&http),
            theme: branding::theme_url(&http),
            account,
        }
    }

    /// Returns the URL of a script, style sheet or image.
    pub(super) fn asset(&self, name: &str) -> String {
        assets::href(name)
    }
}

/// Renders `page` into a response with the security headers of the web client.
pub(super) fn render(page: &impl Template, status: StatusCode) -> Response {
    let html = match page.render() {
        Ok(html) => html,
        Err(error) => {
            tracing::error!(%error, "failed to render a page");
            return response::empty(StatusCode::INTERNAL_SERVER_ERROR);
        }
    };
    let mut response = response::uncached(status, "text/html; charset=utf-8", response::full_body(html));
    response::set_header(&mut response, header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY);
    // With `no-referrer`, browsers would omit the origin from form submissions, and the CSRF check needs it.
    response::set_header(&mut response, header::REFERRER_POLICY, "same-origin");
    let resource = http::HeaderName::from_static("cross-origin-resource-policy");
    response::set_header(&mut response, resource, "same-origin");
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Template)]
    #[template(ext = "html", source = "{{ text }}")]
    struct Text<'a> {
        text: &'a str,
    }

    #[derive(Template)]
    #[template(ext = "html", source = r#"{% import "macros.html" as ui %}{{ ui::name(name) }}"#)]
    struct FileName<'a> {
        name: &'a [u8],
    }

    #[test]
    fn escapes_markup() {
        for (text, expected) in [
            ("plain", "plain"),
            (
                "\"><script>alert(1)</script>",
                "&#34;&#62;&#60;script&#62;alert(1)&#60;/script&#62;",
            ),
            ("it's & that", "it&#39;s &#38; that"),
            ("&lt;", "&#38;lt;"),
        ] {
            assert_eq!(Text { text }.to_string(), expected);
        }
    }

    #[test]
    fn reveals_hidden_and_bidi_characters() {
        for (name, expected) in [
            (
                "harmless\u{202e}gpj.exe".as_bytes(),
                "<bdi>harmless⟨U+202E⟩gpj.exe</bdi>",
            ),
            ("a\u{2066}b\u{200b}".as_bytes(), "<bdi>a⟨U+2066⟩b⟨U+200B⟩</bdi>"),
            (b"line\nbreak\x7f", "<bdi>line⟨U+000A⟩break⟨U+007F⟩</bdi>"),
            (b"\xff<b>", "<bdi>\u{fffd}&#60;b&#62;</bdi>"),
            ("שלום".as_bytes(), "<bdi>שלום</bdi>"),
        ] {
            assert_eq!(FileName { name }.to_string(), expected);
        }
    }
}
