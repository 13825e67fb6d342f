//! The conditions of a search.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use argosy_model::catalog::{Network, TenantIds, TenantSet, View};
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;
use argosy_util::error::{Explain, Message};
use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use jiff::tz::TimeZone;

use crate::partners::PartnerFilter;
use crate::{EVENT_NAMES, EventType, Fields, JournalId, Record, event_name_hint};

/// Maximum number of values in a filter.
pub const MAX_FILTER_VALUES: usize = 128;
/// Maximum length of one value in a filter, in bytes.
pub const MAX_VALUE_BYTES: usize = 4096;
/// Maximum length of a glob, in bytes. A longer path matches only literally.
const MAX_GLOB_BYTES: usize = 256;
const OUTCOMES: &[&str] = &["success", "denied", "error", "aborted"];
/// From lowest to highest.
const SEVERITIES: &[&str] = &["info", "warning", "error", "critical"];

/// An invalid parameter of a search.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{parameter}` {reason}")]
pub struct FilterError {
    /// The name of the parameter.
    pub parameter: String,
    /// A clause that follows the name.
    pub reason: Message,
}

impl FilterError {
    /// Reports that `parameter` is invalid.
    pub fn new(parameter: &str, reason: impl Explain) -> Self {
        Self {
            parameter: parameter.to_owned(),
            reason: reason.explain(),
        }
    }
}

/// The conditions that an event must all meet. The default matches every event.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// The earliest time, inclusive.
    pub since: Option<UnixMillis>,
    /// The latest time, exclusive.
    pub until: Option<UnixMillis>,
    /// The tracking ID of the file that the event is about.
    pub tracking_id: Option<String>,
    /// The accepted values of some of the [`keywords`], in lower case.
    pub keywords: BTreeMap<String, BTreeSet<String>>,
    excluded_types: BTreeSet<String>,
    /// The names of which the event's tenant must have had one. Their case matters.
    pub tenants: Option<TenantSet>,
    /// The tenants of the reader. See [`Self::limit_to`].
    tenant_ids: Option<TenantIds>,
    /// The partners of which the event must concern one, unless this is empty.
    pub partners: Vec<PartnerFilter>,
    /// The network that contains the client's address.
    pub network: Option<Network>,
    /// The pattern that one of the [`paths`] matches.
    pub path: Option<PathPattern>,
    /// The journal and sequence number of the event.
    pub id: Option<(JournalId, u64)>,
}

impl Filter {
    /// Excludes what the administrators of `tenants` must not see, including the events of earlier tenants of those names.
    pub fn limit_to(&mut self, tenants: &TenantSet, view: &View) {
        self.tenant_ids = Some(view.tenant_ids(tenants));
        // The index finds events by the name.
        self.tenants
            .get_or_insert_with(|| tenants.clone())
            .retain(|tenant| tenants.contains(tenant));
    }

    /// Accepts only events of these types.
    pub fn set_types(&mut self, types: &[EventType]) {
        let names = types.iter().map(|one| one.name().to_owned());
        self.keywords.insert("type".to_owned(), names.collect());
    }

    /// Returns whether the period includes events that have expired, the newest of them at `expired_until`. A period
    /// without a start begins at `retained_from`, unless it ends before that.
    pub fn reaches_expired(&self, expired_until: UnixMillis, retained_from: UnixMillis) -> bool {
        self.since.unwrap_or(retained_from) <= expired_until || self.until.is_some_and(|until| until <= expired_until)
    }

    /// Parses pairs of a name and a value. Durations count back from `now`, and days start in `zone`.
    ///
    /// Repeated values of a parameter are alternatives, except that times, `address`, `path` and `id` take only one.
    pub fn parse<'a>(
        parameters: impl IntoIterator<Item = (&'a str, &'a str)>,
        now: UnixMillis,
        zone: &TimeZone,
    ) -> Result<Self, FilterError> {
        let mut filter = Self::default();
        for (count, (name, value)) in parameters.into_iter().enumerate() {
            if count == MAX_FILTER_VALUES {
                return Err(FilterError::new(
                    name,
                    format!("exceeds the limit of {count} values in a search"),
                ));
            }
            filter.add(name, value, now, zone)?;
        }
        match (filter.since, filter.until) {
            (Some(since), Some(until)) if since >= until => Err(FilterError::new("since", "must be before `until`")),
            _ => Ok(filter),
        }
    }

    fn add(&mut self, name: &str, value: &str, now: UnixMillis, zone: &TimeZone) -> Result<(), FilterError> {
        let invalid = |reason: &str| FilterError::new(name, reason);
        let one_of = |known: &[&str]| invalid(&format!("must be one of {}", known.join(", ")));

        if value.is_empty() || value.len() > MAX_VALUE_BYTES {
            return Err(invalid(&format!("must have 1 to {} bytes", MAX_VALUE_BYTES)));
        }

        let mut accept = |values: &[&str]| {
            let accepted = self.keywords.entry(name.to_owned()).or_default();
            accepted.extend(values.iter().map(|value| value.to_lowercase()));
            false
        };

        let is_repeated = match name {
            "since" | "until" => {
                let time = parse_time(value, name == "until", now, zone).ok_or_else(|| {
                    invalid(
                        "must be a time (2027-01-31T12:00:00Z), a date (2027-01-31, today) or a duration before now \
                         (7d)",
                    )
                })?;
                let bound = if name == "since" {
                    &mut self.since
                } else {
                    &mut self.until
                };
                bound.replace(time).is_some()
            }
            "type" | "exclude_type" | "outcome" => {
                let known = if name == "outcome" { OUTCOMES } else { EVENT_NAMES };
                let values: Vec<_> = value.split(',').collect();
                match values.iter().find(|value| !known.contains(value)) {
                    Some(unknown) if name != "outcome" => {
                        let hint = event_name_hint(unknown);
                        return Err(FilterError::new(
                            name,
                            Message::hinted("is not the name of an event", hint),
                        ));
                    }
                    Some(_) => return Err(one_of(known)),
                    None if name == "exclude_type" => {
                        self.excluded_types.extend(values.into_iter().map(str::to_owned));
                        false
                    }
                    None => accept(&values),
                }
            }
            "severity" => {
                let lowest = SEVERITIES.iter().position(|severity| *severity == value);
                accept(&SEVERITIES[lowest.ok_or_else(|| one_of(SEVERITIES))?..])
            }
            "sha256" if value.len() != 64 || !value.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                return Err(invalid("must have 64 hexadecimal digits"));
            }
            "tenant" => {
                let tenant = value.parse().map_err(|error| FilterError::new(name, error))?;
                self.tenants.get_or_insert_default().insert(tenant);
                false
            }
            "partner" => {
                self.partners.push(PartnerFilter::parse(value));
                false
            }
            "tracking_id" => self.tracking_id.replace(value.to_lowercase()).is_some(),
            "sha256" | "account" | "provider" | "actor" | "transfer" | "node" | "session" => accept(&[value]),
            "address" => {
                let network = value
                    .parse::<Network>()
                    .map_err(|error| FilterError::new(name, error))?;
                self.network.replace(network).is_some()
            }
            "path" => self.path.replace(PathPattern::new(value)).is_some(),
            "id" => {
                let id =
                    parse_id(value).ok_or_else(|| invalid("must be an event ID such as node-1-0123456789ab-42"))?;
                self.id.replace(id).is_some()
            }
            _ => return Err(invalid("is not a parameter of a search")),
        };

        if is_repeated {
            Err(invalid("can be given only once"))
        } else {
            Ok(())
        }
    }

    /// Returns whether `record` meets all conditions.
    pub fn matches(&self, record: &Record) -> bool {
        let Ok(fields) = record.fields() else {
            return false;
        };
        let is_id =
            |(journal, sequence): &(JournalId, u64)| record.sequence() == *sequence && record.journal() == *journal;
        self.since.is_none_or(|since| record.time() >= Some(since))
            && self.until.is_none_or(|until| record.time() < Some(until))
            && self.id.as_ref().is_none_or(is_id)
            && self
                .tracking_id
                .as_ref()
                .is_none_or(|id| fields.tracking_id.iter().chain(&fields.members).any(|own| own == id))
            && fields.is_in(self.tenant_ids.as_ref())
            && self
                .tenants
                .as_ref()
                .is_none_or(|names| fields.tenant.as_deref().is_some_and(|name| names.contains(name)))
            && self.accepts_partners(&fields)
            && !self.excluded_types.contains(&*fields.event)
            && keywords(&fields)
                .into_iter()
                .all(|(name, value)| self.accepts(name, value))
            && self
                .network
                .is_none_or(|network| address(&fields).is_some_and(|address| network.contains(&address)))
            && self
                .path
                .as_ref()
                .is_none_or(|pattern| paths(&fields).any(|path| pattern.matches(path)))
    }

    fn accepts_partners(&self, fields: &Fields<'_>) -> bool {
        let is_concerned =
            |wanted: &PartnerFilter| fields.partners().iter().any(|(id, name)| wanted.matches(*id, name));
        self.partners.is_empty() || self.partners.iter().any(is_concerned)
    }

    /// Returns whether the keyword `name` may have `value`.
    pub fn accepts(&self, name: &str, value: Option<&str>) -> bool {
        let accepted = self.keywords.get(name);
        accepted.is_none_or(|accepted| value.is_some_and(|value| accepted.contains(&value.to_lowercase())))
    }
}

/// Returns the fields that are compared as a whole, by the names of their parameters.
pub fn keywords<'a>(fields: &'a Fields<'_>) -> [(&'static str, Option<&'a str>); 10] {
    [
        ("type", Some(&fields.event)),
        ("outcome", Some(&fields.outcome)),
        ("severity", Some(&fields.severity)),
        ("node", Some(&fields.node)),
        ("account", fields.account.as_deref()),
        ("provider", fields.provider.as_deref()),
        ("actor", fields.actor.as_deref()),
        ("transfer", fields.transfer.as_deref()),
        ("session", fields.session.as_deref()),
        ("sha256", fields.sha256.as_deref()),
    ]
}

/// Returns the client's address.
pub fn address(fields: &Fields<'_>) -> Option<IpAddr> {
    let peer: SocketAddr = fields.peer.as_deref()?.parse().ok()?;
    Some(peer.ip().to_canonical())
}

/// Returns the paths of an event, without their leading slashes.
pub fn paths<'a>(fields: &'a Fields<'_>) -> impl Iterator<Item = &'a str> {
    // In an event without a path, the target is a node or a network.
    let target = fields.path.as_ref().and(fields.target.as_deref());
    let paths = [
        fields.path.as_deref(),
        target,
        fields.storage_path.as_deref(),
        fields.target_storage_path.as_deref(),
    ];
    paths.into_iter().flatten().map(|path| path.trim_start_matches('/'))
}

/// Returns the last component of `path`.
pub fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Splits an event ID into its journal and sequence number.
pub fn parse_id(text: &str) -> Option<(JournalId, u64)> {
    let (journal, sequence) = text.rsplit_once('-')?;
    Some((journal.parse().ok()?, sequence.parse().ok()?))
}

/// Parses a time, a duration before `now`, or a date. A date stands for its start, or for its end if `is_end` is set.
fn parse_time(text: &str, is_end: bool, now: UnixMillis, zone: &TimeZone) -> Option<UnixMillis> {
    if let Some(age) = ["today", "yesterday"]
        .iter()
        .position(|day| text.eq_ignore_ascii_case(day))
    {
        return Some(now.start_of_day(zone, i16::from(is_end) - age as i16));
    }
    if let Ok(age) = text.parse::<TimeSpan>() {
        return Some(UnixMillis(now.0.saturating_sub(age.signed_millis()).max(0)));
    }
    // The format of the CLI's tables.
    if let Some((date, time)) = text.strip_suffix(" UTC").and_then(|text| text.split_once(' ')) {
        return UnixMillis::from_rfc3339(&format!("{date}T{time}Z")).ok();
    }
    UnixMillis::from_rfc3339(text).ok().or_else(|| {
        let start = jiff::civil::Date::strptime("%F", text)
            .ok()?
            .to_zoned_datetime(zone.clone())
            .ok()?;
        Some(UnixMillis(start.timestamp().as_millisecond()).start_of_day(zone, is_end.into()))
    })
}

/// The value of `path`. It always matches literally, because file names can contain the characters of a glob.
#[derive(Debug, Clone)]
pub struct PathPattern {
    /// The pattern in lower case, without leading and trailing slashes.
    pub text: String,
    /// Whether the pattern had no slash, and so applies to file names.
    pub is_name: bool,
    /// The compiled pattern, if it is a valid glob.
    pub glob: Option<GlobSet>,
}

impl PathPattern {
    /// Compiles `pattern`.
    pub fn new(pattern: &str) -> Self {
        let text = &pattern.trim_matches('/').to_lowercase();
        let compile = || {
            let glob = GlobBuilder::new(text)
                .literal_separator(true)
                .backslash_escape(false)
                .build();
            GlobSetBuilder::new().add(glob.ok()?).build().ok()
        };
        let is_glob = text.contains(['*', '?', '[', '{']) && text.len() <= MAX_GLOB_BYTES;
        Self {
            text: text.to_owned(),
            is_name: !pattern.contains('/'),
            glob: is_glob.then(compile).flatten(),
        }
    }

    /// Returns whether `path`, which has no leading slash, matches in any case.
    pub fn matches(&self, path: &str) -> bool {
        let path = &if self.is_name { file_name(path) } else { path }.to_lowercase();
        let rest = path.strip_prefix(self.text.as_str());
        rest.is_some_and(|rest| self.text.is_empty() || rest.is_empty() || rest.starts_with('/'))
            || self.glob.as_ref().is_some_and(|glob| glob.is_match(path))
    }
}
