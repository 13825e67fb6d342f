//! Building blocks for the script-free HTML reports of all test levels.

/// Page width, in pixels.
pub const WIDTH: f64 = 1_100.0;

/// Escapes text for use as HTML content.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Renders a complete page. `body` is HTML and is not escaped.
pub fn page(title: &str, body: &str) -> String {
    let title = escape(title);
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>{title}</title><style>body{{font:15px/1.5 \
         sans-serif;margin:2em;max-width:{WIDTH}px}}table{{border-collapse:collapse}}td,th{{padding:.2em \
         1em;text-align:left;border-bottom:1px solid #ddd}}\
         .violated{{color:#c22}}.passed{{color:#2a7}}.inconclusive{{color:#b60}}\
         </style>\n{body}</html>\n"
    )
}

/// Renders a table. The cells are HTML and are not escaped.
pub fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let line = |cells: String| format!("<tr>{cells}\n");
    let head = line(head.iter().map(|cell| format!("<th>{cell}")).collect());
    let rows = rows
        .into_iter()
        .map(|row| line(row.iter().map(|cell| format!("<td>{cell}")).collect()));
    format!("<table>{head}{}</table>\n", rows.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_title_and_text() {
        let page = page("a<b", &table(&["x"], [vec![escape("<script>")]]));
        assert!(page.contains("<title>a&lt;b</title>"), "{page}");
        assert!(page.contains("<td>&lt;script&gt;"), "{page}");
    }
}
