//! The HTML form of all mail for people. It is derived from the text, so both have the same content.
//!
//! Blank lines separate the blocks of the text. A block is a quotation if its lines start with `> `, a command if they are
//! indented, a table if it has several lines that are all `Label: value`, and otherwise a paragraph. Only a URL that has a
//! line of a paragraph to itself becomes a link, so a file name or a quoted message never does.

const PAGE: &str =
    "margin:0;padding:24px 12px;background:#f4f5f7;color:#1c2024;font:15px/1.5 system-ui,Arial,sans-serif";
const COLUMN: &str = "max-width:600px;margin:0 auto;overflow-wrap:anywhere";
const CARD: &str = "padding:24px 24px 10px;background:#ffffff;border:1px solid #dfe2e6;border-radius:8px";
const BLOCK: &str = "margin:0 0 14px";
const MUTED: &str = "color:#5b6470";
const CELL: &str = "padding:6px 16px 6px 0;border-top:1px solid #eceef1;text-align:left;vertical-align:top";

/// Maximum length of the label of a row, in bytes.
const MAX_LABEL_BYTES: usize = 30;

/// The parts of a message, as plain text.
pub(super) struct Layout<'a> {
    pub organization: &'a str,
    pub title: &'a str,
    pub text: &'a str,
    pub footer: &'a str,
}

impl Layout<'_> {
    /// Returns a page that loads nothing.
    pub(super) fn to_html(&self) -> String {
        let organization = escape(self.organization);
        let title = escape(self.title);
        let footer = escape(self.footer);
        // The text of an event starts with its subject.
        let blocks = self.text.split("\n\n");
        let blocks = blocks.filter(|text| text.trim().trim_end_matches('.') != self.title);
        let content = String::from_iter(blocks.map(block));
        format!(
            "<!doctype html>\n<html lang='en'><head><meta charset='utf-8'>\
             <meta name='viewport' content='width=device-width'><title>{title}</title></head>\n\
             <body style='{PAGE}'><div style='{COLUMN}'>\n\
             <p style='{BLOCK};font-weight:600'>{organization}</p>\n\
             <div style='{CARD}'><h1 style='{BLOCK};font-size:20px;line-height:1.3'>{title}</h1>\n{content}</div>\n\
             <p style='{MUTED};font-size:13px'>{footer}</p>\n</div></body></html>\n"
        )
    }
}

fn escape(text: &str) -> String {
    argosy_util::text::visible(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#39;")
}

fn block(text: &str) -> String {
    let lines = Vec::from_iter(text.lines().filter(|line| !line.is_empty()));
    if lines.is_empty() {
        return String::new();
    }

    let without = |prefix: &str| -> Option<Vec<String>> {
        lines.iter().map(|line| line.strip_prefix(prefix).map(escape)).collect()
    };
    if let Some(quoted) = without("> ") {
        let quoted = quoted.join("<br>");
        return format!(
            "<blockquote style='{BLOCK};padding-left:12px;border-left:3px solid #dfe2e6'>{quoted}</blockquote>\n"
        );
    }

    if let Some(code) = without("    ") {
        let code = code.join("\n");
        return format!("<pre style='{BLOCK};padding:10px;background:#f4f5f7;white-space:pre-wrap'>{code}</pre>\n");
    }

    if lines.len() > 1
        && let Some(rows) = lines.iter().copied().map(row).collect::<Option<String>>()
    {
        return format!("<table style='{BLOCK};width:100%;border-collapse:collapse'>\n{rows}</table>\n");
    }

    let paragraph = Vec::from_iter(lines.into_iter().map(link_or_text)).join("<br>");
    format!("<p style='{BLOCK}'>{paragraph}</p>\n")
}

fn row(line: &str) -> Option<String> {
    let (label, value) = line
        .split_once(": ")
        .filter(|(label, _)| label.len() <= MAX_LABEL_BYTES)?;
    let label = escape(label);
    let value = escape(value);
    Some(format!(
        "<tr><th style='{CELL};{MUTED};width:35%;font-weight:400'>{label}</th><td style='{CELL}'>{value}</td></tr>\n"
    ))
}

fn link_or_text(line: &str) -> String {
    let text = escape(line);
    if (line.starts_with("https://") || line.starts_with("http://")) && !line.contains(' ') {
        format!("<a href='{text}' style='color:#1d5bd6'>{text}</a>")
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_escaped_and_only_own_lines_become_links() {
        let layout = Layout {
            organization: "<x> & Co",
            title: "<x>",
            text: "<x> https://a.example\n\n> <x>\n> https://b.example\n\n    get <x>\n\n<x>: <x>\nSize: 5\n\nhttps://c.example/'<x>\n",
            footer: "<x>",
        };
        let html = layout.to_html();
        assert!(!html.contains("<x>"), "{html}");
        assert_eq!(html.matches("<a ").count(), 1, "{html}");
        for part in [
            "&amp; Co",
            "<blockquote",
            "<pre",
            ">5</td>",
            "href='https://c.example/&#39;&lt;x&gt;'",
        ] {
            assert!(html.contains(part), "{part} in {html}");
        }
    }
}
