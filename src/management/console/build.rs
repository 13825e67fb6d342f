//! Collects the pages of the documentation that the console embeds.

use std::error::Error;
use std::path::Path;

/// Pages that are large, or that are not about running a cluster.
const OMITTED: [&str; 4] = [
    "reference/cli.md",
    "reference/resources.md",
    "architecture.md",
    "benchmarks.md",
];

const DOCS: &str = "../../../docs";

fn main() -> Result<(), Box<dyn Error>> {
    // A new page means linking again, which takes many minutes in an optimized build. So that takes the pages only when
    // code changes anyway, or when this variable does.
    println!("cargo::rerun-if-env-changed=ARGOSY_DOCS_VERSION");
    let is_optimized = std::env::var("PROFILE")? == "release";
    if is_optimized {
        println!("cargo::rerun-if-changed=../../../src");
    }
    let summary = std::fs::read_to_string(format!("{DOCS}/SUMMARY.md"))?;
    let pages = summary
        .split(['(', ')'])
        .filter(|page| page.ends_with(".md") && !OMITTED.contains(page))
        .chain(["SUMMARY.md"]);
    let mut entries = String::new();
    for page in pages {
        let path = format!("{DOCS}/{page}");
        if !is_optimized {
            println!("cargo::rerun-if-changed={path}");
        }
        let text = std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
        entries += &format!("({page:?}, {text:?}),");
    }
    let output = Path::new(&std::env::var("OUT_DIR")?).join("docs.rs");
    Ok(std::fs::write(output, format!("&[{entries}]"))?)
}
