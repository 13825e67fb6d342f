//! Records and contexts for the tests of actions.

use std::path::Path;

use argosy_events::{Event, ReasonCode, Record};
use argosy_model::catalog::View;
use argosy_model::ids::Name;
use serde_json::Value;

use super::{ActionContext, LocalPolicy};

/// Contains the separators and escapes of JSON, SQL, CSV, syslog and CEF.
pub(super) const HOSTILE_NAME: &str = "=1+1,\"';-- \\u0000\\\0|\r\n9 <0>1 suser=root \u{1f600}";

/// Returns a failed login of `account`, with the additional `fields`. Its hash is wrong if there are any.
pub(super) fn failed_login(account: &str, fields: &[(&str, Value)]) -> Record {
    let event = Event::LoginFailed {
        gateway: None,
        provider: None,
        account: account.to_owned(),
        groups: Vec::new(),
        fingerprint: None,
        code: ReasonCode::Permission,
        peer: "192.0.2.7:50000".parse().unwrap(),
        service: Name::parse("ssh").unwrap(),
        protocol: "sftp",
        method: "password",
        reason: "wrong password".to_owned(),
    };
    let fields: String = fields
        .iter()
        .map(|(name, value)| format!("\"{name}\":{value},"))
        .collect();
    let record = Record::sample("n1", &event);
    Record::parse(
        record
            .line()
            .replacen("\"peer\":", &(fields + "\"peer\":"), 1)
            .as_bytes(),
    )
    .unwrap()
}

/// Returns a context in which the handler's folder is `output/test` in `data_dir`.
pub(super) fn local_context(data_dir: &Path) -> ActionContext {
    let local = LocalPolicy {
        data_dir: data_dir.to_owned(),
        output_dir: data_dir.join("output"),
        ..LocalPolicy::default()
    };
    ActionContext::for_test(View::default(), local)
}
