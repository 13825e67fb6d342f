//! Runs the commands of the tutorial as written.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::{process, repository_root};

/// Converts the `sh` blocks of a page into a script that stops at the first failure.
///
/// A block that follows `<!-- exit code: N -->` must fail with that code.
fn to_script(page: &str) -> String {
    let mut script = "set -euxo pipefail\n".to_owned();
    let parts: Vec<_> = page.split("```").collect();
    for pair in parts.as_chunks::<2>().0 {
        let Some(block) = pair[1].strip_prefix("sh\n") else {
            continue;
        };
        let last_line = pair[0].lines().last().unwrap_or_default();
        match last_line.strip_prefix("<!-- exit code: ") {
            Some(code) => {
                let code = code.trim_end_matches(" -->");
                script += &format!("code=0\n{{\n{block}}} || code=$?\ntest $code = {code}\n");
            }
            None => script += block,
        }
    }
    script
}

#[test]
#[ignore = "full: slow"]
fn tutorial_works_for_an_ordinary_user() {
    follow_tutorial(
        repository_root(),
        &[("argosy", Path::new(env!("CARGO_BIN_EXE_argosy")))],
    );
}

/// Runs the tutorial of the source tree `source`, with each of `programs` on the `PATH` under its name.
pub fn follow_tutorial(source: &Path, programs: &[(&str, &Path)]) {
    let page = std::fs::read_to_string(source.join("docs/getting-started/tutorial.md")).unwrap();
    // The user `nobody` may be unable to reach the target directory.
    let home = tempfile::tempdir().unwrap();
    std::fs::set_permissions(home.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    for (name, program) in programs {
        std::fs::copy(program, home.path().join(name)).unwrap();
    }

    // The network namespace frees the tutorial's ports. The PID namespace ends its nodes when the script ends. Its
    // first process stays root, because changing the user would clear the parent-death signal.
    let wrapper = r#"ip link set lo up &&
        setpriv --reuid=nobody --regid=nogroup --clear-groups env -i HOME="$PWD" PATH="$PWD:/usr/bin:/bin" bash -c "$1"
        exit $?"#;
    let mut command = process::command("unshare");
    command.args(["--net", "--pid", "--mount-proc", "--kill-child"]);
    command.args(["sh", "-c", wrapper, "sh", &to_script(&page)]);
    command.current_dir(home.path());
    let output = process::run(command, b"");

    let trace = Vec::from_iter(output.stderr.lines());
    let last_steps = trace[trace.len().saturating_sub(8)..].join("\n");
    assert!(output.status.success(), "{last_steps}\n\n{}", output.combined());
    assert!(output.stdout.contains("RP-012,200"), "{}", output.combined());
    assert!(!home.path().join("argosy-tutorial").exists(), "{}", output.combined());
}
