//! Repository rules that neither the compiler nor clippy can enforce.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use crate::cluster::secrets::literal_regex;
use crate::support::repository_root;

/// A file of the repository.
struct Source {
    /// Relative to the repository root.
    path: String,
    text: String,
}

impl Source {
    /// Returns the lines that are compiled into the product, without comments.
    fn product_lines(&self) -> Vec<&str> {
        let name = self.path.rsplit('/').next().unwrap();
        if self.is_test()
            || name == "testing.rs"
            || self.path.contains("/testing/")
            || self.path.starts_with("src/files/remote/conformance/")
            || self.path.starts_with("cluster/src/sim/")
        {
            return Vec::new();
        }
        let lines: Vec<_> = self.text.lines().collect();
        let inline_tests = lines
            .iter()
            .position(|line| line.ends_with("mod tests {") || *line == "pub mod testing {");
        let product = &lines[..inline_tests.unwrap_or(lines.len())];
        product
            .iter()
            .map(|line| line.split("//").next().unwrap().trim())
            .collect()
    }

    fn is_test(&self) -> bool {
        self.path.contains("/tests/") || self.path.ends_with("/tests.rs")
    }
}

/// Returns all files below `folders` whose names have one of the `endings`.
fn sources(folders: &[&str], endings: &[&str]) -> Vec<Source> {
    let mut found = Vec::new();
    let mut pending: Vec<PathBuf> = folders.iter().map(|folder| repository_root().join(folder)).collect();
    while let Some(path) = pending.pop() {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            if !["target", ".git", "__pycache__"].contains(&name.as_str()) {
                pending.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            }
        } else if endings.iter().any(|ending| name.ends_with(ending)) {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let path = path
                .strip_prefix(repository_root())
                .unwrap()
                .to_string_lossy()
                .into_owned();
            found.push(Source { path, text });
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    assert!(!found.is_empty(), "no files below {folders:?}");
    found
}

#[track_caller]
fn assert_none(violations: &[String], rule: &str) {
    assert!(violations.is_empty(), "{rule}:\n  {}", violations.join("\n  "));
}

fn is_identifier(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Folders, the paths that their code must not use, and the reason. Crate boundaries enforce the other layering rules.
const FORBIDDEN: &[(&[&str], &[&str], &str)] = &[
    (
        &["src/base/model/catalog", "src/base/catalog"],
        &["std::fs", "tokio::", "SystemTime", "std::net::Tcp", "HashMap", "rand"],
        "the state machine is deterministic and performs no I/O",
    ),
    (
        &["src/base/model/access"],
        &["std::fs", "tokio::", "SystemTime"],
        "permission checks perform no I/O",
    ),
    (
        &[
            "src/protocols/core",
            "src/protocols/ssh",
            "src/protocols/ftp",
            "src/protocols/web",
        ],
        &[
            "std::fs",
            "tokio::fs",
            "rustix::fs",
            "argosy_model::access",
            "catalog::Command",
        ],
        "protocols reach files only through the VFS and do not change the catalog",
    ),
    (
        &["src/transfer", "src/files/encryption"],
        &["posix()", "remote()", "sftp()", "StorageBackend"],
        "code above the backends asks for capabilities",
    ),
    (
        &["src/protocols/ssh/sftp"],
        &["crate::server", "crate::scp"],
        "protocols are independent",
    ),
    (
        &["src/protocols/ssh/scp"],
        &["crate::server", "crate::sftp"],
        "protocols are independent",
    ),
];

#[test]
fn modules_do_not_use_forbidden_paths() {
    let mut violations = Vec::new();
    for (folders, paths, reason) in FORBIDDEN {
        for source in sources(folders, &[".rs"]) {
            let code = source.product_lines().join("\n");
            let is_used = |path: &&&str| {
                code.match_indices(**path)
                    .any(|(index, _)| !code[..index].ends_with(is_identifier))
            };
            let used = paths.iter().filter(is_used);
            violations.extend(used.map(|path| format!("{}: `{path}` ({reason})", source.path)));
        }
    }
    assert_none(&violations, "forbidden paths");
}

/// Code that suggests a second implementation, what to use instead, and the files besides `src/base/util` that may contain it.
const IMPLEMENTED_ONCE: &[(&str, &str, &[&str])] = &[
    (
        r"saturating_pow\(|saturating_mul\(1 <<|delay \*=? 2",
        "argosy_util::backoff",
        &[],
    ),
    (r"%\{\w*:02[xX]\}|percent_encoding::", "argosy_util::percent", &[]),
    // The state machine validates and compares names with lists of its own, which must never change.
    (
        r"(?i)\\u\{20(0b|2e)\}",
        "argosy_util::text::is_hidden",
        &["/ids.rs", "/path/case.rs"],
    ),
    (r#""(kB|Mi?B)""#, "argosy_util::text::format_size", &["/units.rs"]),
    (r#"\{ "" \} else \{ "s" \}"#, "argosy_util::text::plural", &[]),
    (r"task::spawn_blocking", "argosy_util::task::blocking", &[]),
    (
        r"0xff9b|\.\.\] = \w+\.segments\(\)",
        "argosy_util::address",
        &["/ssrf_guard.rs"],
    ),
    (r"rand::fill|digest\(&[\w:]*SHA256", "argosy_util::crypto", &[]),
    (r#""\{\w*:02x\}""#, "hex::encode", &[]),
    (r"(cause|error)\.source\(\)( \{|;)", "argosy_util::error", &[]),
    (r"get_all\([\w:]*COOKIE\)", "argosy_util::http::find_cookie", &[]),
    (
        r#"target_os|feature = "portable""#,
        "a module `os` with a version for Linux and a portable one",
        &[
            "/os/mod.rs",
            "/os/portable.rs",
            "/sandbox/mod.rs",
            "src/main.rs",
            "/net/bulk.rs",
        ],
    ),
    // On macOS, `fsync` does not reach the disk.
    (r"fs::f(data)?sync\(", "File::sync_all", &["/os/linux.rs"]),
    // The remote commands do not depend on `net`.
    (
        r"TcpStream::connect",
        "argosy_net::dial",
        &["/dial.rs", "/client/endpoint.rs"],
    ),
];

#[test]
fn shared_functions_are_implemented_once() {
    let compile = |pattern| regex::bytes::RegexBuilder::new(pattern).unicode(false).build().unwrap();
    let patterns: Vec<_> = IMPLEMENTED_ONCE.iter().map(|rule| compile(rule.0)).collect();
    let mut violations = Vec::new();
    for source in sources(&["src"], &[".rs"]) {
        let code = source.product_lines().join("\n");
        for (pattern, (_, replacement, exempt)) in patterns.iter().zip(IMPLEMENTED_ONCE) {
            let is_exempt = source.path.contains("/util/") || exempt.iter().any(|file| source.path.ends_with(file));
            if !is_exempt && pattern.is_match(code.as_bytes()) {
                violations.push(format!("{}: matches `{pattern}`; use `{replacement}`", source.path));
            }
        }
    }
    assert_none(&violations, "second implementations");
}

/// `Debug` output changes with the compiler, with a library and with the name of a field.
#[test]
fn debug_output_is_not_used_as_data() {
    let hashed = r#"(digest|sha256|hash)\(\s*&?format!\(\s*"[^"]*\?\}"#;
    let converted = r#"\?\}"[^;\n]*\)\s*\.(as_bytes|into_bytes|to_lowercase)\("#;
    let pattern = regex::bytes::RegexBuilder::new(&format!("{hashed}|{converted}"))
        .unicode(false)
        .build()
        .unwrap();
    let mut violations = Vec::new();
    for source in sources(&["src", "cluster"], &[".rs"]) {
        if pattern.is_match(source.product_lines().join("\n").as_bytes()) {
            violations.push(source.path);
        }
    }
    assert_none(&violations, "`Debug` output that is hashed or stored");
}

/// Returns the calls of log macros in `code` whose message may not be a constant.
fn variable_log_messages(code: &str) -> Vec<&str> {
    static PATTERNS: LazyLock<[regex::bytes::Regex; 4]> = LazyLock::new(|| {
        let call = r"\b(info|warn|error|event)!\s*[(\[{]";
        let token = r#"(?s)"(?:[^"\\]|\\.)*"|'\\?.'|[(\[{}\]),]"#;
        let literal = r#"(?s)^"(?:[^"\\{]|\\.)*"$"#;
        let field = r"^([%?]?[\w.]+$|[\w.]+ =\s)";
        let compile = |pattern| regex::bytes::RegexBuilder::new(pattern).unicode(false).build().unwrap();
        [call, token, literal, field].map(compile)
    });
    let [call, token, literal, field] = &*PATTERNS;

    let mut found = Vec::new();
    for opening in call.find_iter(code.as_bytes()) {
        let rest = &code[opening.end()..];
        let mut arguments = Vec::new();
        let mut start = 0;
        let mut depth = 1;
        for next in token.find_iter(rest.as_bytes()) {
            match next.as_bytes() {
                b"(" | b"[" | b"{" => depth += 1,
                b")" | b"]" | b"}" => depth -= 1,
                _ => {}
            }
            if depth == 0 || depth == 1 && next.as_bytes() == b"," {
                arguments.push(rest[start..next.start()].trim());
                start = next.end();
            }
            if depth == 0 {
                break;
            }
        }
        arguments.retain(|argument| !argument.is_empty());

        let message = arguments.pop().unwrap_or_default();
        let is_field = |argument: &&str| {
            let name = argument.trim_start_matches(['%', '?']).split(' ').next();
            field.is_match(argument.as_bytes()) && name != Some("message")
        };
        if !literal.is_match(message.as_bytes()) || !arguments.iter().all(is_field) {
            found.push(&code[opening.start()..opening.end() + start]);
        }
    }
    found
}

/// A support bundle shows the messages of our log records unfiltered, and masks their fields. It has no debug records.
#[test]
fn log_messages_are_constants() {
    let examples = r#"warn!(%a, b = f(c, ")"), "ok",) warn!("{a}") info!("a {}", "b") error!(%message, "a") error!(a)"#;
    assert_eq!(variable_log_messages(examples).len(), 4);

    let mut violations = Vec::new();
    for source in sources(&["src", "cluster/src"], &[".rs"]) {
        let code = source.product_lines().join("\n");
        let calls = variable_log_messages(&code).into_iter();
        violations.extend(calls.map(|call| format!("{}: {call}", source.path)));
    }
    assert_none(
        &violations,
        "log messages must be plain literals; put values into fields other than `message`",
    );
}

/// Code that searches, splits or rewrites a message. It is recognized by the usual names and by our separators.
const INSPECTS_MESSAGE: &str = concat!(
    r"\b(message|detail|hint|reason|error|failure|cause|problem|rejection|warning)(\.to_string\(\)|\.as_str\(\))?",
    r"\.(contains|starts_with|ends_with|r?split\w*|strip_\w+|replacen?|r?find|matches|trim_\w*matches)\(",
    r#"|\.r?split\w*\(("; "|": "|'`')"#,
);

/// The files that may match [`INSPECTS_MESSAGE`], and how often.
const MAY_INSPECT: &[(&str, usize)] = &[
    // The text is not ours, and has no code: from sled and from Active Directory.
    ("cluster/src/store/applied.rs", 1),
    ("src/access/identity/ldap/account.rs", 1),
    ("src/access/identity/ldap/lookup.rs", 1),
    // The text is not an error: a server-sent event, and a list of keys.
    ("src/management/console/pages/activity.rs", 2),
    ("src/transfer/runner/steps/transform.rs", 1),
    // Typesetting, on which no decision depends.
    ("src/activity/automation/mail/layout.rs", 1),
    ("src/base/util/text.rs", 1),
    ("src/management/console/form/labels.rs", 1),
    ("src/management/console/html.rs", 1),
];

#[test]
fn messages_are_not_inspected() {
    let pattern = regex::bytes::RegexBuilder::new(INSPECTS_MESSAGE)
        .unicode(false)
        .build()
        .unwrap();
    let count = |code: &str| pattern.find_iter(code.replace("\n.", ".").as_bytes()).count();
    assert_eq!(
        count("error\n.to_string()\n.contains(x); text.split('`'); name.contains(x)"),
        2
    );
    let mut violations = Vec::new();
    for source in sources(&["src", "cluster/src"], &[".rs"]) {
        let exemption = MAY_INSPECT.iter().find(|(path, _)| source.path == *path);
        let allowed = exemption.map_or(0, |(_, count)| *count);
        if count(&source.product_lines().join("\n")) > allowed {
            violations.push(source.path);
        }
    }
    assert_none(
        &violations,
        "match a variant, a code or a field of the error, not its message",
    );
}

#[test]
fn functions_have_at_most_150_lines() {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut violations = Vec::new();
    for source in sources(&["src"], &[".rs"]) {
        let lines: Vec<_> = source.text.lines().take(source.product_lines().len()).collect();
        for (index, first) in lines.iter().enumerate() {
            let is_qualifier = |word: &str| word.starts_with("pub") || ["const", "async"].contains(&word);
            let is_function = first.split_whitespace().find(|word| !is_qualifier(word)) == Some("fn");
            // rustfmt indents the end of a function like its start.
            let is_last = |line: &&str| indent(line) <= indent(first) && line.ends_with(['}', ';']);
            if is_function && !lines[index..].iter().take(150).any(is_last) {
                violations.push(format!("{}:{}", source.path, index + 1));
            }
        }
    }
    assert_none(&violations, "functions with more than 150 lines");
}

/// Code that packs several steps into one, and what to write instead.
const PACKED: &[(&str, &str)] = &[
    // A tuple on both sides, unless the left one matches variants.
    (
        r"(?m)^ *(let )?\([^=;A-Z]+,[^=;A-Z]+\) =\s+\((?:[^();]|\((?:[^();]|\([^();]*\))*\))+,",
        "one statement for each binding or assignment",
    ),
    (r"\.filter\((move )?\|_\|", "`if`"),
];

#[test]
fn each_step_has_its_own_statement() {
    let sources = sources(&["src", "cluster", "chaos", "tests"], &[".rs"]);
    let mut violations = Vec::new();
    for (pattern, replacement) in PACKED {
        let pattern = regex::bytes::RegexBuilder::new(pattern).unicode(false).build().unwrap();
        for source in &sources {
            for found in pattern.find_iter(source.text.as_bytes()) {
                let line = source.text[..found.start()].matches('\n').count() + 1;
                violations.push(format!("{}:{line}: write {replacement}", source.path));
            }
        }
    }
    assert_none(&violations, "packed statements");
}

fn cargo_metadata() -> serde_json::Value {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--format-version=1", "--no-deps", "--offline"]);
    let output = cargo.current_dir(repository_root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn crates_follow_the_table_of_layers() {
    let page = std::fs::read_to_string(repository_root().join("docs/architecture.md")).unwrap();
    let rows = page.lines().skip_while(|line| !line.starts_with("| Layer |")).skip(2);
    let mut layer = "";
    let mut folders = Vec::new();
    for row in rows.take_while(|line| line.starts_with('|')) {
        let cells: Vec<_> = row.split('|').map(|cell| cell.split('`').nth(1)).collect();
        layer = cells[1].unwrap_or(layer);
        let name = cells[2].unwrap();
        let folder = repository_root().join(layer);
        folders.push(if folder.ends_with(name) {
            folder
        } else {
            folder.join(name)
        });
    }
    let row_of = |path: &std::path::Path| folders.iter().position(|folder| folder == path);
    let servers = ["argosy-ssh", "argosy-ftp", "argosy-web"];
    let mut violations = Vec::new();
    let mut listed = 0;
    for package in cargo_metadata()["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        let manifest = PathBuf::from(package["manifest_path"].as_str().unwrap());
        let Some(row) = row_of(manifest.parent().unwrap()) else {
            if manifest.starts_with(repository_root().join("src")) {
                violations.push(format!("{name} has no row"));
            }
            continue;
        };
        listed += 1;
        for dependency in package["dependencies"].as_array().unwrap() {
            let used = dependency["name"].as_str().unwrap();
            let is_later = dependency["path"].as_str().and_then(|path| row_of(path.as_ref())) > Some(row);
            let is_closed_to_servers = servers.contains(&used) || ["argosy-cluster", "argosy-node"].contains(&used);
            if dependency["kind"] != "dev" && (is_later || is_closed_to_servers && servers.contains(&name)) {
                violations.push(format!("{name} depends on {used}"));
            }
        }
    }
    assert_none(&violations, "crates that contradict docs/architecture.md");
    assert_eq!(listed, folders.len(), "a row names no crate");
}

#[test]
fn remote_commands_depend_on_no_server_code() {
    const ALLOWED: &[&str] = &[
        "api",
        "cli",
        "crypto",
        "events",
        "macros",
        "model",
        "russh",
        "state-machine",
        "util",
    ];
    let metadata = cargo_metadata();
    let is_allowed =
        |package: &&serde_json::Value| ALLOWED.iter().any(|name| package["name"] == format!("argosy-{name}"));
    // If the allowed crates depend only on each other, `argosy-cli` reaches no other crate.
    let packages: Vec<_> = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .filter(is_allowed)
        .collect();
    assert!(packages.iter().any(|package| package["name"] == "argosy-cli"));
    let mut violations = Vec::new();
    for package in packages {
        for dependency in package["dependencies"].as_array().unwrap() {
            if dependency["path"].is_string() && dependency["kind"] != "dev" && !is_allowed(&dependency) {
                violations.push(format!("{} depends on {}", package["name"], dependency["name"]));
            }
        }
    }
    assert_none(&violations, "the remote commands must build without the server");
}

/// An edit to a rule of the catalog rebuilds every crate that depends on it.
#[test]
fn features_do_not_depend_on_the_state_machine() {
    let allowed = ["argosy-admin", "argosy-server", "argosy-node-cli", "argosy-chaos-live"];
    let mut violations = Vec::new();
    for package in cargo_metadata()["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        for dependency in package["dependencies"].as_array().unwrap() {
            if dependency["name"] == "argosy-catalog" && dependency["kind"] != "dev" && !allowed.contains(&name) {
                violations.push(name.to_owned());
            }
        }
    }
    assert_none(
        &violations,
        "`argosy-catalog` may only be a dev-dependency of these crates",
    );
}

#[test]
fn server_uses_the_admin_crate_only_to_start_it() {
    let mut users = sources(&["src/server", "src/transfer/runner"], &[".rs"]);
    users.retain(|source| source.text.contains("argosy_admin") && !source.path.starts_with("src/server/admin/"));
    let violations: Vec<_> = users.into_iter().map(|source| source.path).collect();
    assert_none(&violations, "only src/server/admin may use `argosy_admin`");
}

#[test]
fn injected_bugs_are_behind_their_feature() {
    let gate = "#[cfg(feature = \"injected-bugs\")]";
    // In the cluster crate, these are constants without the feature. Elsewhere the module does not exist without it.
    let constants = [
        "use crate::injected_bugs::{self, Bug};",
        "injected_bugs::is_active(",
        "injected_bugs::is_active_every(",
    ];
    let mut violations = Vec::new();
    for source in sources(&["cluster/src"], &[".rs"]) {
        let lines = source.product_lines();
        for (index, line) in lines.iter().enumerate() {
            let is_allowed = source.path.ends_with("/injected_bugs.rs")
                || constants.iter().any(|constant| line.contains(constant))
                || lines[index.saturating_sub(3)..index].contains(&gate);
            if line.contains("injected_bugs::") && !is_allowed {
                violations.push(format!("{}:{}: `{line}`", source.path, index + 1));
            }
        }
    }
    assert_none(&violations, "injected bugs must be compiled only for the chaos harness");
}

#[test]
fn binary_has_no_injected_bugs() {
    let program = std::fs::read(env!("CARGO_BIN_EXE_argosy")).unwrap();
    let contains = |text: &str| literal_regex(text.as_bytes()).is_match(&program);
    assert!(contains("publishing the upload"), "the search must find a known string");
    assert!(!contains("ARGOSY_INJECTED_BUG"));
}

/// `tests/run` selects by name, because libtest cannot select by the reason of an `#[ignore]`.
#[test]
fn unit_tests_of_the_full_tier_say_so_in_their_names() {
    let mut violations = Vec::new();
    for source in sources(&["src", "cluster", "chaos"], &[".rs"]) {
        let lines: Vec<_> = source.text.lines().collect();
        for pair in lines.windows(2) {
            if pair[0].contains("#[ignore = \"full") != pair[1].contains("_full_tier(") {
                violations.push(format!("{}: {}", source.path, pair[1].trim()));
            }
        }
    }
    assert_none(
        &violations,
        "`#[ignore = \"full: ...\"]` needs a name that ends in `_full_tier`",
    );
}

#[test]
fn each_filter_of_a_part_selects_a_test() {
    let output = Command::new(std::env::current_exe().unwrap()).arg("--list").output();
    let names = String::from_utf8(output.unwrap().stdout).unwrap();

    let parts = std::fs::read_to_string(repository_root().join("tests/parts")).unwrap();
    let lists = parts.lines().filter_map(|line| match line.split_once('|') {
        _ if line.starts_with('#') => None,
        Some((_, filters)) => Some(filters),
        None => line.strip_prefix(' '),
    });

    let filters = lists.flat_map(str::split_whitespace);
    let unused: Vec<_> = filters
        .filter(|filter| !names.contains(filter))
        .map(String::from)
        .collect();
    assert_none(&unused, "filters in tests/parts that match no test");
}

/// A library with other features is another build, and so is everything above it.
#[test]
fn demo_and_tests_of_one_crate_share_their_build() {
    let packages = |selection: &[&str]| {
        let mut command = Command::new(env!("CARGO"));
        command.args(["tree", "--offline", "--prefix", "none", "--format", "{p} {f}"]);
        let output = command.args(selection).current_dir(repository_root()).output().unwrap();
        assert!(output.status.success(), "{output:?}");

        let text = String::from_utf8(output.stdout).unwrap().replace(" (*)", "");
        BTreeSet::from_iter(text.lines().map(String::from))
    };
    let workspace = packages(&["--workspace"]);

    for selection in [&["--edges", "no-dev"], &["--package", "argosy-util"]] {
        let different: Vec<_> = packages(selection).difference(&workspace).cloned().collect();
        assert_none(
            &different,
            "declare features in the root's Cargo.toml, and list libraries in tests/dependencies",
        );
    }
}

#[test]
fn product_uses_no_testing_module() {
    let mut users = sources(&["src", "cluster"], &[".rs"]);
    users.retain(|source| source.product_lines().iter().any(|line| line.contains("testing::")));

    let violations: Vec<_> = users.into_iter().map(|source| source.path).collect();
    assert_none(&violations, "only tests may use a module `testing`");
}

#[test]
fn images_are_pinned() {
    let mut violations = Vec::new();
    for source in sources(&["packaging/container", ".github"], &["Containerfile", ".yaml", ".yml"]) {
        for line in source.text.lines() {
            let mut words = line.split_whitespace();
            let is_image = matches!(words.next(), Some("ARG" | "FROM" | "image:"));
            let image = words.next().unwrap_or_default();
            let is_local = image == "scratch" || image.starts_with('$') || image.starts_with("localhost/");
            let has_full_version = image
                .rsplit_once(':')
                .is_some_and(|(_, tag)| tag.split('.').count() == 3);
            let is_pinned = has_full_version || image.contains("@sha256:");
            if is_image && !is_local && !is_pinned {
                violations.push(format!("{}: {image}", source.path));
            }
        }
    }
    assert_none(&violations, "an image needs a digest or a full version");
}

#[test]
fn files_start_with_a_summary() {
    let mut violations = Vec::new();
    for source in sources(&["src", "cluster", "chaos", "tests"], &[".rs", ".py"]) {
        let opening = if source.path.ends_with(".rs") { "//! " } else { "\"\"\"" };
        let is_exempt =
            source.text.starts_with("#!/") || source.is_test() || source.path.starts_with("cluster/src/sim/");
        if !is_exempt && !source.text.starts_with(opening) {
            violations.push(source.path);
        }
    }
    assert_none(&violations, "files without a summary in their first line");
}

#[test]
fn names_are_specific() {
    let vague = [
        "manager", "helper", "helpers", "util", "utils", "common", "misc", "info",
    ];
    let mut violations = Vec::new();
    for source in sources(&["src", "cluster", "chaos", "tests"], &[".rs", ".py"]) {
        let stem = source.path.rsplit(['/', '.']).nth(1).unwrap();
        if vague.contains(&stem) {
            violations.push(source.path.clone());
        }
        for line in source.text.lines() {
            let mut tokens = line.split_whitespace().skip_while(|token| token.starts_with("pub"));
            if let (Some("struct" | "enum" | "trait" | "mod" | "fn"), Some(rest)) = (tokens.next(), tokens.next()) {
                let name = rest.split(|character| !is_identifier(character)).next().unwrap();
                if snake_case(name).split('_').any(|word| vague.contains(&word)) {
                    violations.push(format!("{}: `{name}`", source.path));
                }
            }
        }
    }
    assert_none(&violations, "vague names");
}

fn snake_case(name: &str) -> String {
    let mut converted = String::new();
    for character in name.chars() {
        if character.is_uppercase() {
            converted.push('_');
        }
        converted.extend(character.to_lowercase());
    }
    converted
}

/// Returns the files that the inline links and images of a Markdown text refer to, without URLs and fragments.
fn relative_links(text: &str) -> Vec<&str> {
    let mut links = Vec::new();
    // Every second part is a fenced code block.
    for prose in text.split("```").step_by(2) {
        for rest in prose.split("](").skip(1) {
            let target = rest.split([')', '#']).next().unwrap();
            if !target.is_empty() && !target.contains(':') {
                links.push(target);
            }
        }
    }
    links
}

#[test]
fn documentation_links_resolve() {
    let roots = ["docs", "README.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md"];
    let mut violations = Vec::new();
    for source in sources(&roots, &[".md"]) {
        let page = repository_root().join(&source.path);
        for link in relative_links(&source.text) {
            if !page.parent().unwrap().join(link).is_file() {
                violations.push(format!("{}: `{link}`", source.path));
            }
        }
    }
    assert_none(&violations, "links to missing files");
}

#[test]
fn summary_lists_every_page() {
    let listed = relative_links(include_str!("../docs/SUMMARY.md"));
    let mut violations = Vec::new();
    for source in sources(&["docs"], &[".md"]) {
        let page = source.path.strip_prefix("docs/").unwrap();
        if page != "SUMMARY.md" && !listed.contains(&page) {
            violations.push(page.to_owned());
        }
    }
    assert_none(&violations, "pages that are missing from docs/SUMMARY.md");
}
