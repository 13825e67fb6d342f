//! Tests of what a bundle keeps, omits and replaces.

use argosy_api::Operation;
use argosy_api::doctor::RunDoctor;
use argosy_api::status::GetStatus;
use argosy_model::catalog::Kind;
use serde_json::{Value, json};

use super::configuration::allowed_part;
use super::fields;
use super::filter::TextFilter;

#[test]
fn free_text_is_masked_whatever_it_looks_like() {
    let mut filter = TextFilter::new(false);
    filter.add_name("account", "mark");
    for (text, expected) in [
        ("correct horse", "text#1"),
        ("1234", "text#2"),
        ("192.0.2.1", "text#3"),
        ("mark zq1", "text#4"),
        ("correct horse", "text#1"),
        ("mark", "mark"),
        ("", ""),
        ("zq1 (os error 4711)", "text#5"),
        (
            "zq1: Broken pipe (os error 32); zq1",
            "text#6: Broken pipe (os error 32)",
        ),
    ] {
        assert_eq!(filter.text(text), expected);
    }
}

#[test]
fn identifiers_are_kept_or_replaced_consistently() {
    for anonymize in [false, true] {
        let mut filter = TextFilter::new(anonymize);
        filter.add_name("account", "mark");
        filter.add_name("account", "storage");
        for (text, replaced) in [
            ("account/mark", "account/account#1"),
            ("storage", "account#2"),
            ("/in/mark/*.csv", "/name#3/account#1/*name#4"),
            ("https://corp.test:8443", "https://name#5:8443"),
            ("[2001:db8::1]:22", "[address#6]:22"),
            ("2001:db8::1", "address#6"),
            ("192.0.2.0/24", "address#7/24"),
            ("0.0.0.0:22", "0.0.0.0:22"),
        ] {
            let expected = if anonymize { replaced } else { text };
            assert_eq!(filter.identifier(text), expected);
        }
    }
}

#[test]
fn log_keeps_only_own_messages_and_safe_fields() {
    let mut filter = TextFilter::new(true);
    filter.add_name("partner", "zenith");
    let mut record = json!({
        "time": "T",
        "level": "WARN",
        "source": "s",
        "is_own": true,
        "spans": [{ "name": "job", "fields": { "job": "partner/zenith" } }],
        "fields": { "bytes": 1234567, "error": "zq1", "message": "any\nwords", "path": "/zenith/a.pdf" },
    });
    let start = r#"T WARN job{job="partner/partner#1"}: s:"#;
    assert_eq!(
        filter.log_record(&record.to_string()),
        format!("{start} any\\nwords bytes=1234567 error=\"text#2\" path=\"/partner#1/name#3\"\n")
    );

    record["is_own"] = Value::Bool(false);
    assert_eq!(
        filter.log_record(&record.to_string()),
        format!("{start} text#4 bytes=1234567 error=\"text#2\" path=\"text#5\"\n")
    );
}

#[test]
fn metrics_keep_codes_and_mask_unknown_labels() {
    let mut filter = TextFilter::new(true);
    filter.add_name("partner", "sftp");
    let metrics = r#"# HELP m a="b
m{partner="sftp",protocol="sftp",new="a\",le=\"zq1",le="1048576"} 1234567
"#;
    let expected = r#"# HELP m a="b
m{partner="partner#1",protocol="sftp",new="text#2",le="1048576"} 1234567
"#;
    assert_eq!(filter.metrics(metrics), expected);
}

#[test]
fn status_and_findings_keep_their_structure_and_codes() {
    let mut filter = TextFilter::new(true);
    filter.add_name("storage", "zenith");
    let status = |name: &str, text: &str| {
        let since = "2031-02-03T04:05:06Z";
        let finding =
            json!({ "severity": "problem", "message": text, "subject": format!("storage/{name}"), "since": since });
        let storage = json!({ "state": "full", "reason": text, "object_store": { "coordination": "cluster" } });
        json!({
            "state": "no-quorum",
            "findings": [finding],
            "workers": [{ "name": "reseal", "state": "running", "last_error": text }],
            "nodes": [{ "voter": true, "version": "1.2.3", "storages": { name: storage } }],
        })
    };
    let schema = (GetStatus::declaration().response)();
    let filtered = filter.response(&schema, &status("zenith", "zq1"), fields::status);
    assert_eq!(filtered, status("storage#1", "text#2"));

    let report =
        |text: &str| json!({ "findings": [{ "check": "mail", "severity": "error", "summary": text, "fix": text }] });
    let schema = (RunDoctor::declaration().response)();
    assert_eq!(
        filter.response(&schema, &report("zq1"), fields::doctor),
        report("text#2")
    );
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
    assert_eq!(filter.text("https://h.test"), "https://h.test");
    assert_eq!(filter.text("https://h.test/zq1"), "text#1");
}
