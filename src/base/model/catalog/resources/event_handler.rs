//! The `event-handler` resource.

use std::sync::LazyLock;

use argosy_util::error::Message;
use regex::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::actions::ActionSpec;
use crate::catalog::limits::{MAX_FILTER_VALUES, MAX_NETWORKS};
use crate::catalog::{FieldError, Group, KindMetadata, Network, Partner, Ref, Resource, Tenant};
use crate::events::{Outcome, Severity};
use crate::ids::Name;
use crate::units::TimeSpan;

/// Delivers the events that match a filter to a target, at least once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventHandler {
    /// The tenant that it belongs to.
    #[serde(default)]
    pub tenant: Option<Ref<Tenant>>,
    /// A disabled handler delivers nothing. When it is enabled again, it continues where it stopped.
    #[serde(default = "crate::catalog::resource::enabled")]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The events to deliver. The default is all events.
    #[serde(default)]
    #[schemars(title = "Filter", extend("x-label" = "Which events", "x-hint" = ""))]
    pub filter: EventFilter,
    /// What to do with the events.
    #[schemars(title = "Action", extend("x-hint" = ""))]
    pub action: ActionSpec,
    /// Move events to the dead-letter list after this many failed attempts. By default, that happens only to an
    /// event that keeps failing while others succeed.
    #[serde(default)]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_attempts: Option<u32>,
    /// The longest time between two attempts. The delay doubles after each failure until it reaches this.
    #[serde(default = "default_max_retry_delay")]
    #[schemars(extend("x-min" = "100ms", "x-max" = "1h"))]
    pub max_retry_delay: TimeSpan,
}

/// Selects events. An event must meet every condition that is set, and one value of each list that is not empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-exclusive" = ["path", "path_regex"]))]
pub struct EventFilter {
    /// Only events of these types, such as `file-arrived`.
    #[schemars(length(max = MAX_FILTER_VALUES), extend("uniqueItems" = true, "x-comma" = true))]
    #[schemars(extend("x-hint" = "If none is chosen, all are delivered."))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub events: Vec<String>,
    /// No events of these types.
    #[schemars(length(max = MAX_FILTER_VALUES), extend("uniqueItems" = true, "x-comma" = true, "x-hint" = ""))]
    pub exclude_events: Vec<String>,
    /// Only events with these outcomes.
    #[schemars(extend("uniqueItems" = true, "x-comma" = true))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub outcomes: Vec<Outcome>,
    /// Only events of at least this severity.
    pub min_severity: Option<Severity>,
    /// Only events that concern these partners.
    #[schemars(length(max = MAX_FILTER_VALUES), extend("uniqueItems" = true))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub partners: Vec<Ref<Partner>>,
    /// Only events of these accounts.
    // Plain names, so that an account can be deleted while it is listed here.
    #[schemars(length(max = MAX_FILTER_VALUES), extend("uniqueItems" = true, "x-names" = "account"))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub accounts: Vec<Name>,
    /// Only events of the members of these groups.
    #[schemars(length(max = MAX_FILTER_VALUES), extend("uniqueItems" = true))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub groups: Vec<Ref<Group>>,
    /// Only events of these transfers.
    #[schemars(length(max = MAX_FILTER_VALUES), extend("uniqueItems" = true, "x-names" = "transfer"))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub transfers: Vec<Name>,
    /// Only events about these files of clients: a virtual path and everything below it (`/in`), a name in any folder
    /// (`*.csv`), or a glob for the entire path (`/in/*.csv`). It does not set where an action writes.
    #[schemars(extend("format" = "glob", "x-label" = "Files"))]
    pub path: Option<String>,
    /// Only events whose entire virtual path matches this regular expression, such as `.*\.csv`.
    #[schemars(extend("format" = "byte-regex", "x-label" = "Files by regular expression"))]
    pub path_regex: Option<String>,
    /// Only events of these protocols, such as `sftp`.
    #[schemars(length(max = MAX_FILTER_VALUES), extend("uniqueItems" = true, "x-comma" = true))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub protocols: Vec<String>,
    /// Only events of clients in these networks.
    #[schemars(length(max = MAX_NETWORKS))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub networks: Vec<Network>,
}

fn default_max_retry_delay() -> TimeSpan {
    TimeSpan::secs(30)
}

impl EventHandler {
    /// Creates an enabled handler for all events.
    pub fn new(action: ActionSpec) -> Self {
        Self {
            tenant: None,
            enabled: true,
            filter: EventFilter::default(),
            action,
            max_attempts: None,
            max_retry_delay: default_max_retry_delay(),
        }
    }
}

impl Resource for EventHandler {
    const METADATA: KindMetadata = KindMetadata {
        allows_tenant: true,
        columns: &[
            ("NAME", "name"),
            ("ACTION", "spec.action.type"),
            ("STATE", "status.state"),
            ("BACKLOG", "status.backlog"),
            ("LAG", "status.lag"),
            ("DEAD-LETTERS", "status.dead_letters"),
            ("LAST-ERROR", "last_error"),
        ],
        example: "\
Example:
  argosy event-handler create erp --event file-arrived --path '**/*.csv' --type webhook \
  --url https://erp.example.org/hook",
        ..KindMetadata::new(
            "event-handler",
            "event-handlers",
            "Manage the handlers that send events to other systems",
        )
    };

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        let glob = self.filter.path.as_deref().filter(|glob| glob.contains('/'));
        if let Some(glob) = glob.filter(|glob| !glob.starts_with(['/', '{']) && !glob.starts_with("**")) {
            let reason = Message::hinted(
                "never matches, because paths begin with a slash",
                format!("for any folder, use **/{glob}"),
            );
            return Err(FieldError::new("filter.path", reason));
        }

        let templates = match &self.action {
            _ if self.tenant.is_none() => Vec::new(),
            ActionSpec::Email(mail) => Vec::from_iter(
                [("subject", &mail.subject), ("body", &mail.body)]
                    .into_iter()
                    .filter_map(|(field, text)| Some((field, text.as_ref()?))),
            ),
            ActionSpec::Webhook(hook) => {
                let headers = hook.headers.iter().map(|line| ("headers", line));
                headers
                    .chain(hook.template.iter().map(|text| ("template", text)))
                    .collect()
            }
            _ => Vec::new(),
        };
        if let Some((field, _)) = templates.into_iter().find(|(_, text)| !is_plain_template(text)) {
            let reason = "can have only variables, comparisons, `if` and simple filters, because the handler \
                belongs to a tenant";
            return Err(FieldError::new(field, reason).within("action"));
        }

        self.action.validate().map_err(|error| error.within("action"))
    }
}

/// Returns whether rendering `template` takes time in proportion to its length. The engine's own limit does not cover the
/// work within one operation, such as the comparison of deeply nested lists.
fn is_plain_template(template: &str) -> bool {
    static TAG: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let value = r#"(?:[a-zA-Z0-9_.]+|"[^"\\{}]*"|'[^'\\{}]*')"#;
        let names = "basename|dirname|lower|upper|title|trim|length|int|string|tojson|escape|e";
        let term = format!(r"(?:not )?{value}(?: ?\| ?(?:{names}|default\({value}\))){{0,3}}");
        let expression = format!("{term}(?: (?:[=!<>]=|<|>|and|or|in|if|else) {term})*");
        let statement = format!("(?:if|elif) {expression}|else|endif");
        Regex::new(&format!(
            r"^(?:\{{\{{-? *{expression} *-?\}}\}}|\{{%-? *(?:{statement}) *-?%\}})"
        ))
        .ok()
    });
    let openings = template.match_indices('{').map(|(start, _)| &template[start..]);
    let mut tags = openings.filter(|rest| rest.starts_with("{{") || rest.starts_with("{%"));
    tags.all(|tag| TAG.as_ref().is_some_and(|regex| regex.is_match(tag)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_templates_cannot_build_large_values() {
        for plain in [
            r#"{"name": "{{ path | basename }}", "size": {{size|default(0)}}}"#,
            "{% if outcome == 'success' and not fields.resend %}ok{% else %}{{ reason }}{% endif %}",
        ] {
            assert!(is_plain_template(plain), "{plain}");
        }
        for costly in [
            "{% set a = [a, a] %}",
            "{% for a in fields %}{% endfor %}",
            "{{ [[0] * 9999] * 9999 == path }}",
            "{{ path | tojson | tojson | tojson | tojson }}",
            "{{ path | indent(999999999) }}",
            "{{ range(99999) }}",
            r#"{{ "}}" * 999 }}"#,
            "{{{1: 2}}}",
        ] {
            assert!(!is_plain_template(costly), "{costly}");
        }
    }
}
