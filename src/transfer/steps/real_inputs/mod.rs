//! Files that partners' tools produce, each with its exact output or the exact reason for its rejection.

mod archive;
mod openpgp;
mod text;

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::Command;

use crate::TransformError;

const GNUPG_HOME: &str = ".gnupg";

struct Case {
    name: &'static str,
    /// A Bash script that writes the file `input`.
    command: &'static str,
    /// Receives the folder of `input`, and returns the output.
    transform: fn(&Path) -> Result<Vec<u8>, TransformError>,
    expected: Expected,
}

enum Expected {
    Output(&'static [u8]),
    /// The content of this file in the folder.
    SameAs(&'static str),
    /// The message of the error, with its hint.
    Reason(&'static str),
}

/// Runs a Bash script in `folder`, and returns its standard output.
fn shell(folder: &Path, command: &str) -> Vec<u8> {
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", command])
        .current_dir(folder)
        .env("GNUPGHOME", folder.join(GNUPG_HOME))
        .env("LC_ALL", "C.UTF-8")
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    output.stdout
}

/// Describes how the result of a case differs from the expected one, if it does.
fn mismatch(folder: &Path, case: &Case) -> Option<String> {
    shell(folder, &format!("rm -f input\n{}", case.command));
    let actual = (case.transform)(folder).map_err(|error| error.to_string());
    let expected = match case.expected {
        Expected::Output(output) => Ok(output.to_vec()),
        Expected::SameAs(file) => Ok(std::fs::read(folder.join(file)).unwrap()),
        Expected::Reason(reason) => Err(reason.to_owned()),
    };
    let show = |result: Result<Vec<u8>, String>| result.map(|output| crate::quote(output.escape_ascii()));
    (actual != expected).then(|| format!("{}: got {:?}, expected {:?}", case.name, show(actual), show(expected)))
}

#[test]
#[ignore = "needs GnuPG 1.4 and 2, Info-ZIP, 7-Zip, bsdtar and iconv"]
fn real_inputs_have_their_exact_output_or_reason() {
    let tables = [
        (archive::SETUP, archive::cases()),
        (openpgp::SETUP, openpgp::cases()),
        (text::SETUP, text::cases()),
    ];
    let mut mismatches = Vec::new();
    for (setup, cases) in tables {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        std::fs::DirBuilder::new()
            .mode(0o700)
            .create(folder.join(GNUPG_HOME))
            .unwrap();
        shell(folder, setup);
        mismatches.extend(cases.iter().filter_map(|case| mismatch(folder, case)));
        shell(folder, "gpgconf --kill all");
        println!("{} inputs", cases.len());
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
