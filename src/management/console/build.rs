//! Lists the pages of the documentation that the console embeds.

use std::error::Error;
use std::path::Path;

/// Pages that are large, or that are not about running a cluster.
const OMITTED: [&str; 4] = [
    "reference/cli.md",
    "reference/resources.md",
    "architecture.md",
    "benchmarks.md",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../../docs/SUMMARY.md");
    let summary = std::fs::read_to_string("../../../docs/SUMMARY.md")?;
    let pages = summary
        .split(['(', ')'])
        .filter(|page| page.ends_with(".md") && !OMITTED.contains(page))
        .chain(["SUMMARY.md"]);
    let entries = pages.map(|page| {
        format!(r#"({page:?}, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/{page}"))),"#)
    });
    Ok(std::fs::write(
        Path::new(&std::env::var("OUT_DIR")?).join("docs.rs"),
        format!("&[{}]", String::from_iter(entries)),
    )?)
}
