//! Refuses the settings that have no effect in combination with others. A setting is either honoured or refused.

use argosy_util::error::Message;

use super::FieldError;

/// Fields that have no effect under one condition.
pub(super) struct UnusedFields<'a> {
    /// Whether the condition holds for the spec.
    pub applies: bool,
    /// The condition, as it continues "has no effect": `without a schedule`.
    pub condition: &'a str,
    /// What to do instead.
    pub hint: &'a str,
    /// The path of each field, and whether the spec sets it. A field with its default value is not set.
    pub fields: &'a [(&'a str, bool)],
}

/// Fails for the first field that is set although it has no effect.
pub(super) fn refuse_unused(rules: &[UnusedFields<'_>]) -> Result<(), FieldError> {
    for rule in rules.iter().filter(|rule| rule.applies) {
        if let Some((path, _)) = rule.fields.iter().find(|(_, is_set)| *is_set) {
            let reason = Message::hinted(format!("has no effect {}", rule.condition), rule.hint);
            return Err(FieldError::new(path, reason));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::catalog::Kind;

    /// Returns `base` with the top-level fields of `changes`.
    fn with(mut base: Value, changes: Value) -> Value {
        for (name, value) in changes.as_object().unwrap() {
            base[name] = value.clone();
        }
        base
    }

    #[test]
    #[rustfmt::skip]
    fn settings_without_effect_are_refused() {
        let transfer = |changes: Value| {
            let base = json!({ "source": { "storage": "a" }, "destinations": [{ "storage": "b" }] });
            (Kind::Transfer, with(base, changes))
        };
        let as2 = |changes: Value| transfer(json!({ "destinations": [with(json!({ "as2_partner": "a" }), changes)] }));
        let service = |kind: &str, changes: Value| (Kind::Service, with(json!({ "type": kind, "port": 1 }), changes));
        let optional_tls = json!({ "require_tls_control": false, "require_tls_data": false });
        let ftp = |tls: Value| service("ftp", json!({ "ftp": optional_tls, "tls": tls }));
        let handler = |action: Value| (Kind::EventHandler, json!({ "action": action }));
        let udp = |changes: Value| handler(with(json!({ "type": "syslog", "host": "a", "transport": "udp" }), changes));
        let radius = |changes: Value| {
            (Kind::IdentityProvider, with(json!({ "type": "radius", "servers": ["a"] }), changes))
        };
        let oidc = |changes: Value| {
            let base = json!({ "type": "oidc", "issuer": "https://a.example", "client_id": "a" });
            (Kind::IdentityProvider, with(base, changes))
        };
        let s3 = |reserve: &str| {
            (Kind::Storage, json!({ "type": "s3", "bucket": "a", "ambient_credentials": true, "reserve": reserve }))
        };
        let report = |changes: Value| {
            let base = json!({ "report": "volume", "cron": "0 6 * * *", "to": ["a@example.org"] });
            (Kind::ReportSchedule, with(base, changes))
        };
        let required = json!({ "certificates": ["a"], "client_certificates": "required", "authorities": ["a"] });

        for ((kind, fields), expected) in [
            (transfer(json!({ "holidays": "bank" })), Some("holidays")),
            (transfer(json!({ "holidays": "bank", "trigger": { "manual": true } })), Some("holidays")),
            (transfer(json!({ "holidays": "bank", "trigger": { "cron": "0 6 * * *", "interval": "30s" } })), None),
            (transfer(json!({ "time_zone": "Europe/Berlin", "trigger": { "interval": "5m" } })), None),
            (transfer(json!({ "trigger": { "cron": "0 6 * * *", "interval": "5m" } })), Some("trigger.interval")),
            (transfer(json!({ "trigger": { "manual": true, "interval": "5m" } })), Some("trigger.interval")),
            (transfer(json!({ "source": { "storage": "a", "strict_order": true }, "parallel": 1 })), None),
            (transfer(json!({ "source": { "storage": "a", "strict_order": true }, "parallel": 99 })), Some("parallel")),
            (as2(json!({ "in_doubt": "resend", "overwrite": "fail" })), None),
            (as2(json!({ "overwrite": "skip" })), Some("destinations[0].overwrite")),
            (as2(json!({ "verify": "hash" })), Some("destinations[0].verify")),
            (as2(json!({ "preserve_time": true })), Some("destinations[0].preserve_time")),
            (as2(json!({ "temporary_name": "none" })), Some("destinations[0].temporary_name")),
            (as2(json!({ "safe_temporary_files": true })), Some("destinations[0].safe_temporary_files")),
            (service("http", json!({})), None),
            (service("http", json!({ "host_keys": ["a"] })), Some("host_keys")),
            (service("http", json!({ "ssh": { "policy": "modern" } })), Some("ssh")),
            (service("http", json!({ "tls": { "certificates": ["a"] } })), Some("tls")),
            (service("http", json!({ "ftp": { "active": false } })), Some("ftp")),
            (service("http", json!({ "nodes": { "a": { "passive_ports": "2000-2001" } } })), Some("nodes")),
            (service("http", json!({ "banner": "Welcome" })), Some("banner")),
            (service("http", json!({ "http": { "hsts": "30d" } })), Some("http.hsts")),
            (service("sftp", json!({ "host_keys": ["a"], "http": { "webdav": false } })), Some("http")),
            (service("ftp", json!({ "ftp": { "require_tls_control": false } })), Some("ftp.require_tls_data")),
            (ftp(json!({ "certificates": ["a"], "min_version": "1.3" })), None),
            (ftp(json!({ "min_version": "1.3" })), Some("tls")),
            (ftp(required), Some("tls.client_certificates")),
            (udp(json!({})), None),
            (udp(json!({ "framing": "newline" })), Some("action.framing")),
            (handler(json!({ "type": "file", "stdout": true, "max_files": 2 })), Some("action.max_files")),
            (radius(json!({ "recheck_interval": "5m" })), Some("recheck_interval")),
            (radius(json!({ "second_factor": "code", "max_sessions": 1 })), Some("max_sessions")),
            (oidc(json!({})), None),
            (oidc(json!({ "max_outage": "5m" })), Some("max_outage")),
            (s3("0"), None),
            (s3("5GiB"), Some("reserve")),
            (report(json!({ "period": "1d" })), None),
            (report(json!({ "report": "access", "period": "1d" })), None),
            (report(json!({ "report": "credentials", "period": "1d" })), Some("period")),
            (report(json!({ "folder": "/reports" })), Some("folder")),
        ] {
            let error = kind.deserialize_spec(&fields).unwrap().validate().err();
            assert_eq!(error.as_ref().map(|error| error.path.as_str()), expected, "{fields}");
        }
    }
}
