//! Tests of what a bundle keeps, omits and replaces.

use std::collections::BTreeSet;
use std::path::Path;

use argosy_model::catalog::Kind;
use serde_json::{Value, json};

use super::configuration::allowed_part;
use super::filter::{TextFilter, VOCABULARY};

#[test]
fn own_messages_stay_readable() {
    for text in [
        "failed to open port: Address already in use (os error 98); check `admin_address` in argosy.toml.",
        "the server returned 404 NoSuchBucket after 1m30s, with 1.5GiB (12%) free",
        "expires at 2031-02-03T04:05:06Z, on 2031-02-03; see docs/operations/quorum-loss.md",
        "listening on 0.0.0.0:22 and [::]:22 with --dry-run",
    ] {
        assert_eq!(TextFilter::new(true).text(text), text);
    }
}

#[test]
fn unknown_words_are_replaced_in_every_bundle() {
    for (text, expected) in [
        ("the script failed: TOKEN=zq81Kd", "the script failed: TOKEN=word#1"),
        ("user `a$7!k` from 192.0.2.1:22", "user `word#1` from 192.0.2.1:22"),
        ("Bearer argosy_Zm9v-YmFy, code 492817", "Bearer word#1, code word#2"),
        (
            "https://user:pw9@h.test/s/Qx7?k=Zz1",
            "https://user:word#1/s/word#2=word#3",
        ),
        ("aBcDeF password1 pässwort aBcDeF", "word#1 word#2 word#3 word#1"),
        ("key 12:34:56:78", "key word#1"),
    ] {
        assert_eq!(TextFilter::new(false).text(text), expected);
    }
}

#[test]
fn names_are_kept_or_replaced_consistently() {
    let text = "mark, 4711 and zoe@corp.test at [2001:db8::1]:22, 2001:db8::/32 and 192.0.2.1.";
    let replaced = "account#1, account#2 and word#3 at [address#4]:22, address#5/32 and address#6.";
    for (anonymize, expected) in [(false, text), (true, replaced)] {
        let mut filter = TextFilter::new(anonymize);
        filter.add_name("account", "mark");
        filter.add_name("account", "4711");
        filter.identifier("zoe@corp.test");
        assert_eq!(filter.text(text), expected);
        assert_eq!(filter.text(text), expected);
    }
}

#[test]
fn metrics_logs_and_keys_share_placeholders() {
    let mut filter = TextFilter::new(true);
    filter.add_name("partner", "zenith");
    let metrics = "# HELP m \"Zz\nm{partner=\"zenith\",file=\"a\\\"zenith\",le=\"1048576\"} 1234567\n";
    assert_eq!(filter.metrics(metrics), metrics.replace("zenith", "partner#1"));
    let fields = json!({ "message": "failed\nzenith", "bytes": 1234567, "path": "/zenith/report.pdf" });
    let record = json!({ "time": "T", "level": "WARN", "target": "t", "spans": "job{job=zenith}: ", "fields": fields });
    assert_eq!(
        filter.log_record(&record.to_string()),
        "T WARN job{job=partner#1}: t: failed\\npartner#1 bytes=1234567 path=\"/partner#1/word#2\"\n"
    );
    let status = filter.json(&Value::Null, &json!({ "zenith": ["zenith", 1] }), TextFilter::text);
    assert_eq!(status, json!({ "partner#1": ["partner#1", 1] }));
}

#[test]
fn configuration_has_only_allowed_strings() {
    let mut filter = TextFilter::new(false);
    let script = json!({ "source": "zq1", "environment": { "path": "zq1" }, "timeout": "5s", "secret": { "$sealed": "zq1" }, "secret_set": true, "root": "zq1" });
    let expected = json!({ "source": "(omitted)", "environment": { "path": "(omitted)" }, "timeout": "5s", "secret": "(omitted)", "secret_set": true, "root": "(omitted)" });
    assert_eq!(allowed_part(Kind::Script.schema(), "", &script, &mut filter), expected);
    for (url, expected) in [
        ("https://h.test:8443/", "https://h.test:8443"),
        ("https://h.test/zq1", "https://h.test/(omitted)"),
        ("https://h.test?zq1", "https://h.test/(omitted)"),
        ("h.test/zq1?next=https://a", "h.test/(omitted)"),
        ("socks5://user:zq1/a@h.test", "(omitted)"),
    ] {
        assert_eq!(
            allowed_part(&json!({ "type": "string" }), "url", &json!(url), &mut filter),
            expected
        );
    }
    assert_eq!(filter.text("h.test zq1"), "h.test word#1");
}

/// Adds the words in the string literals of the code that runs in a node.
fn add_words(path: &Path, words: &mut BTreeSet<String>) {
    // `password_policy` lists common passwords.
    let skipped = "tests testing sim fixtures conformance real_inputs cli console demo import target password_policy";
    if skipped.split(' ').any(|name| path.file_stem().unwrap() == name) {
        return;
    }
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            add_words(&entry.unwrap().path(), words);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = std::fs::read_to_string(path).unwrap();
        let lines = source.lines().take_while(|line| !line.ends_with("mod tests {"));
        let mut code: String = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        for escape in ["\\\\", "\\\"", "'\"'", "\\n"] {
            code = code.replace(escape, " ");
        }
        for literal in code.split('"').skip(1).step_by(2) {
            let found = literal.split(|character: char| !character.is_ascii_alphanumeric());
            let found = found
                .filter(|word| (1..20).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_lowercase()));
            words.extend(found.map(str::to_owned));
        }
    }
}

/// The file also has words of libraries and of the operating system, so an update only adds.
#[test]
fn vocabulary_reference_is_current() {
    let admin = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut words: BTreeSet<_> = VOCABULARY.iter().copied().map(str::to_owned).collect();
    for folder in ["../../../src", "../../../cluster/src"] {
        add_words(&admin.join(folder), &mut words);
    }
    for sample_name in ["alice", "anna", "bob", "frankfurt"] {
        words.remove(sample_name);
    }
    let missing: Vec<_> = words
        .iter()
        .filter(|word| !VOCABULARY.contains(word.as_str()))
        .cloned()
        .collect();
    if missing.is_empty() {
        return;
    }
    assert!(
        std::env::var_os("ARGOSY_UPDATE_DOCS").is_some(),
        "support bundles would replace {missing:?}; run this test with ARGOSY_UPDATE_DOCS=1"
    );
    let text = Vec::from_iter(words).join("\n") + "\n";
    std::fs::write(admin.join("routes/support_bundle/vocabulary.txt"), text).unwrap();
}
