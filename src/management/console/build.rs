//! Collects the pages and images of the documentation that the console embeds.

use std::error::Error;
use std::path::{Path, PathBuf};

/// Pages and folders that are large, or that are not about running a cluster.
const OMITTED: [&str; 5] = [
    "reference/cli.md",
    "reference/cli/",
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
    } else {
        println!("cargo::rerun-if-changed={DOCS}/images");
    }

    let summary = std::fs::read_to_string(format!("{DOCS}/SUMMARY.md"))?;
    let pages = summary
        .split(['(', ')'])
        .filter(|page| page.ends_with(".md") && !OMITTED.iter().any(|omitted| page.starts_with(omitted)))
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

    let output = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(output.join("docs.rs"), format!("&[{entries}]"))?;
    write_images(&output, &entries)
}

/// Writes the list of the images that exist and that `pages` refer to into the folder `output`.
fn write_images(output: &Path, pages: &str) -> Result<(), Box<dyn Error>> {
    let mut entries = Vec::new();
    for file in std::fs::read_dir(format!("{DOCS}/images"))? {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        let path = format!("images/{name}");
        if name.ends_with(".png") && pages.contains(&path) {
            // Including the original would make Cargo repeat an optimized build whenever an image changes.
            std::fs::write(output.join(&name), std::fs::read(file.path())?)?;
            entries.push(format!("({path:?}, include_bytes!({name:?})),"));
        }
    }
    // A reproducible build must not depend on the order of a directory.
    entries.sort();
    Ok(std::fs::write(
        output.join("images.rs"),
        format!("&[{}]", entries.concat()),
    )?)
}
