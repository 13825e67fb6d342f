//! Decides which events a handler receives.

use std::net::SocketAddr;

use argosy_events::{EVENT_NAMES, Fields, Record, Severity, event_name_hint};
use argosy_model::catalog::fields::pattern::{Scope, Syntax};
use argosy_model::catalog::{EventFilter, EventHandler, FieldError, Pattern, TenantIds, TenantSet, View};
use argosy_util::error::Message;
use serde::Deserialize;
use serde::de::value::{self, StrDeserializer};

/// The values of the `protocol` field of events.
const PROTOCOLS: &[&str] = &["sftp", "scp", "exec", "ftp", "ftps", "http", "https", "webdav", "admin"];

/// A compiled [`EventFilter`].
pub(crate) struct Filter {
    spec: EventFilter,
    path: Option<Pattern>,
    /// The tenant of the handler, if it has one.
    tenants: Option<TenantIds>,
    is_empty: bool,
}

impl Filter {
    /// Compiles `spec`.
    pub(crate) fn new(spec: &EventFilter) -> Result<Self, FieldError> {
        let glob = spec.path.as_deref().map(|glob| match glob.trim_end_matches('/') {
            "" => ("path", Syntax::Glob, glob),
            trimmed => ("path", Syntax::Glob, trimmed),
        });
        let regex = spec
            .path_regex
            .as_deref()
            .map(|regex| ("path_regex", Syntax::Regex, regex));
        let path = glob.or(regex).map(|(field, syntax, source)| {
            Pattern::parse(syntax, Scope::Path, source).map_err(|error| FieldError::new(field, error))
        });
        Ok(Self {
            spec: spec.clone(),
            path: path.transpose()?,
            tenants: None,
            is_empty: *spec == EventFilter::default(),
        })
    }

    /// Compiles the filter of `handler`, which passes only the events of its tenant if it has one.
    pub(crate) fn of(handler: &EventHandler, view: &View) -> Result<Self, FieldError> {
        let tenants = handler
            .tenant
            .as_deref()
            .map(|tenant| view.tenant_ids(&TenantSet::from([tenant.clone()])));
        let filter = Self::new(&handler.filter)?;
        Ok(Self {
            is_empty: filter.is_empty && tenants.is_none(),
            tenants,
            ..filter
        })
    }

    /// Returns whether the handler may get `record` at all, as when it is retried by its ID.
    pub(crate) fn permits(&self, record: &Record) -> bool {
        self.tenants.is_none() || record.fields().is_ok_and(|fields| fields.is_in(self.tenants.as_ref()))
    }

    /// Returns whether `record` meets every condition. An event that lacks a field meets no condition on that field.
    pub(crate) fn matches(&self, record: &Record) -> bool {
        self.is_empty || record.fields().is_ok_and(|fields| self.matches_fields(&fields))
    }

    fn matches_fields(&self, event: &Fields<'_>) -> bool {
        fn any<T>(values: &[T], matches: impl FnMut(&T) -> bool) -> bool {
            values.is_empty() || values.iter().any(matches)
        }

        let spec = &self.spec;
        let severity = || Severity::deserialize(StrDeserializer::<value::Error>::new(&event.severity));
        let address = || Some(event.peer.as_deref()?.parse::<SocketAddr>().ok()?.ip().to_canonical());
        // `target` is a path only in events that also have `path`.
        let paths = || {
            event
                .path
                .iter()
                .flat_map(|path| [path].into_iter().chain(&event.target))
        };

        event.is_in(self.tenants.as_ref())
            && any(&spec.events, |name| *name == event.event)
            && !spec.exclude_events.iter().any(|name| *name == event.event)
            && any(&spec.outcomes, |outcome| outcome.as_str() == event.outcome)
            && spec
                .min_severity
                .is_none_or(|min| severity().is_ok_and(|severity| severity >= min))
            && any(&spec.partners, |partner| {
                event.partners().iter().any(|(_, name)| *name == partner.as_str())
            })
            && any(&spec.accounts, |name| event.account.as_deref() == Some(name.as_str()))
            && any(&spec.groups, |name| {
                event.groups.iter().any(|group| group == name.as_str())
            })
            && any(&spec.transfers, |name| event.transfer.as_deref() == Some(name.as_str()))
            && any(&spec.protocols, |name| event.protocol.as_deref() == Some(name.as_str()))
            && any(&spec.networks, |network| {
                address().is_some_and(|address| network.contains(&address))
            })
            && any(self.path.as_slice(), |pattern| {
                paths().any(|path| self.matches_path(pattern, path))
            })
    }

    /// As in a search, a glob without a slash applies to the file name, and a folder includes everything below it.
    fn matches_path(&self, pattern: &Pattern, path: &str) -> bool {
        match self.spec.path.as_deref() {
            Some(glob) if !glob.contains('/') => {
                pattern.matches(path.rsplit('/').next().unwrap_or_default().as_bytes())
            }
            glob => {
                let rest = glob.and_then(|folder| path.strip_prefix(folder.trim_end_matches('/')));
                rest.is_some_and(|rest| rest.starts_with('/')) || pattern.matches(path.as_bytes())
            }
        }
    }
}

/// Checks that `spec` names only events and protocols that exist.
pub(crate) fn validate(spec: &EventFilter) -> Result<(), FieldError> {
    for (field, names) in [("events", &spec.events), ("exclude_events", &spec.exclude_events)] {
        if let Some(index) = names.iter().position(|name| !EVENT_NAMES.contains(&name.as_str())) {
            let hint = event_name_hint(&names[index]);
            let reason = Message::hinted("is not the name of an event", hint);
            return Err(FieldError::new(format_args!("{field}[{index}]"), reason));
        }
    }
    match spec
        .protocols
        .iter()
        .position(|name| !PROTOCOLS.contains(&name.as_str()))
    {
        Some(index) => {
            let reason = format!("must be one of {}", PROTOCOLS.join(", "));
            Err(FieldError::new(format_args!("protocols[{index}]"), reason))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::engine::sample_event;

    fn spec(value: &Value) -> EventFilter {
        serde_json::from_value(value.clone()).unwrap()
    }

    #[test]
    fn every_condition_must_be_met() {
        let record = Record::sample("node-1", &sample_event(&"a".parse().unwrap()));
        for (filter, expected) in [
            (json!({}), true),
            (json!({ "events": ["renamed", "handler-sample"] }), true),
            (json!({ "events": ["renamed"] }), false),
            (json!({ "exclude_events": ["renamed"] }), true),
            (json!({ "exclude_events": ["handler-sample"] }), false),
            (json!({ "outcomes": ["success"], "min_severity": "info" }), true),
            (json!({ "outcomes": ["denied", "error"] }), false),
            (json!({ "min_severity": "warning" }), false),
            (json!({ "accounts": ["argosy-test"], "groups": ["argosy-test"] }), true),
            (json!({ "accounts": ["argosy-test"], "groups": ["other"] }), false),
            (json!({ "accounts": ["argosy"] }), false),
            (json!({ "transfers": ["a"] }), false),
            (json!({ "partners": ["a"] }), false),
            (json!({ "path": "**/*.txt" }), true),
            (json!({ "path": "**/*.csv" }), false),
            (json!({ "path": "/in/**" }), false),
            (json!({ "path_regex": "/[a-z-]+[.]txt" }), true),
            (json!({ "path_regex": "test" }), false),
            (json!({ "protocols": ["sftp"], "networks": ["192.0.2.0/24"] }), true),
            (json!({ "protocols": ["ftp"] }), false),
            (json!({ "networks": ["10.0.0.0/8", "::/0"] }), false),
        ] {
            assert_eq!(
                Filter::new(&spec(&filter)).unwrap().matches(&record),
                expected,
                "{filter}"
            );
        }
        let without_fields = Record::sample("node-1", &argosy_events::Event::NodeDrained);
        for filter in [json!({ "path": "**" }), json!({ "networks": ["0.0.0.0/0"] })] {
            assert!(
                !Filter::new(&spec(&filter)).unwrap().matches(&without_fields),
                "{filter}"
            );
        }
    }

    #[test]
    fn path_is_a_name_a_folder_or_a_glob() {
        let matches = |glob: &str| {
            let filter = Filter::new(&spec(&json!({ "path": glob }))).unwrap();
            filter.matches_path(filter.path.as_ref().unwrap(), "/in/2027/a.csv")
        };
        for glob in [
            "/",
            "/in",
            "/in/",
            "/in/2027/a.csv",
            "a.csv",
            "*.csv",
            "**",
            "/in/*/*.csv",
        ] {
            assert!(matches(glob), "{glob}");
        }
        for glob in ["/i", "/2027", "/in/*", "in", "*.CSV", "/*.csv"] {
            assert!(!matches(glob), "{glob}");
        }
    }

    #[test]
    fn unknown_names_are_rejected_with_a_hint() {
        for (filter, path, hint) in [
            (
                json!({ "events": ["renamed", "file_uploded"] }),
                "events[1]",
                "file-arrived?",
            ),
            (json!({ "exclude_events": ["xyz"] }), "exclude_events[0]", "events.md"),
            (json!({ "protocols": ["ssh"] }), "protocols[0]", "sftp, scp"),
        ] {
            let error = validate(&spec(&filter)).unwrap_err();
            assert!(error.path == path && error.reason.to_string().contains(hint), "{error}");
        }
    }
}
