//! Turns events into the terms of the inverted index, and filters into queries for those terms.
//!
//! A query finds at least the events that the filter matches; the filter then decides. Terms can therefore be short
//! hashes, which also keeps names out of the query syntax.

use std::net::IpAddr;

use argosy_events::Fields;
use argosy_events::filter::{self, Filter, PathPattern};
use argosy_events::partners::PartnerFilter;
use argosy_model::catalog::ObjectId;
use ipnet::IpNet;

/// Length of the pieces of a file name by which a glob finds it, in bytes.
const NGRAM_BYTES: usize = 3;

/// Keywords that nearly every event has. They get no term, because it would not narrow a search.
const COMMON_KEYWORDS: [(&str, &str); 2] = [("outcome", "success"), ("severity", "info")];

/// Terms separated by spaces. As a query, they must all be present.
#[derive(Default)]
pub(crate) struct Terms(String);

impl Terms {
    pub fn add(&mut self, kind: &str, value: &[u8]) {
        // FNV-1a, because the hash is stored and must be the same in every release.
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        for byte in kind.as_bytes().iter().chain(value) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        // Forty bits, in characters that the tokenizer neither folds nor splits at.
        let bits = hash ^ (hash >> 40);
        let digit = |index: u32| char::from(b"0123456789abcdefghijklmnopqrstuv"[(bits >> (5 * index)) as usize % 32]);
        self.0.extend((0..8).map(digit));
        self.0.push(' ');
    }

    fn add_keyword(&mut self, name: &str, value: &str) {
        if !COMMON_KEYWORDS.contains(&(name, value)) {
            self.add(name, value.as_bytes());
        }
    }

    /// Adds the indexed networks that contain all of `network`.
    fn add_networks(&mut self, network: IpNet) {
        let (octets, lengths): (Vec<u8>, &[usize]) = match network.addr() {
            IpAddr::V4(address) => (address.octets().into(), &[1, 2, 3, 4]),
            IpAddr::V6(address) => (address.octets().into(), &[2, 4, 6, 8, 16]),
        };
        for length in lengths
            .iter()
            .filter(|length| **length * 8 <= usize::from(network.prefix_len()))
        {
            self.add("network", &octets[..*length]);
        }
    }

    fn add_components<'a>(&mut self, components: impl Iterator<Item = &'a str>) {
        for component in components.filter(|component| !component.is_empty()) {
            self.add("component", component.as_bytes());
        }
    }

    /// Adds the terms under which any [`PartnerFilter`] for this partner finds something.
    pub fn add_partner(&mut self, id: ObjectId, name: &str) {
        self.add("partner", id.to_string().as_bytes());
        self.add("partner", name.to_lowercase().as_bytes());
    }

    pub fn of_partner(filter: &PartnerFilter) -> String {
        Self::of(|terms| terms.add("partner", filter.to_string().as_bytes()))
    }

    pub fn add_ngrams(&mut self, text: &str) {
        for ngram in text.as_bytes().windows(NGRAM_BYTES) {
            self.add("ngram", ngram);
        }
    }

    pub fn of(add: impl FnOnce(&mut Self)) -> String {
        let mut terms = Self::default();
        add(&mut terms);
        terms.0
    }
}

/// Returns the terms of an event.
pub(super) fn of_event(fields: &Fields<'_>) -> String {
    let mut terms = Terms(String::with_capacity(512));
    for (name, value) in filter::keywords(fields) {
        if let Some(value) = value {
            terms.add_keyword(name, &value.to_lowercase());
        }
    }

    if let Some(tenant) = &fields.tenant {
        terms.add("tenant", tenant.as_bytes());
    }
    for (id, name) in fields.partners() {
        terms.add_partner(id, name);
    }
    for id in fields.tracking_id.iter().chain(&fields.members) {
        terms.add("tracking_id", id.as_bytes());
    }
    if let Some(address) = filter::address(fields) {
        terms.add_networks(address.into());
    }

    // The paths of one event mostly end in the same components.
    let mut previous = String::new();
    for path in filter::paths(fields).map(str::to_lowercase) {
        let shared = path.rsplit('/').zip(previous.rsplit('/'));
        let shared = shared.take_while(|(new, old)| new == old).count();
        terms.add_components(path.rsplit('/').skip(shared));
        if shared == 0 {
            terms.add_ngrams(filter::file_name(&path));
        }
        previous = path;
    }

    terms.0
}

/// Returns the FTS5 query for `filter`, or `None` if any event may match.
pub(super) fn query(filter: &Filter) -> Option<String> {
    let mut conditions: Vec<Vec<String>> = Vec::new();
    for (name, values) in &filter.keywords {
        let term = |value: &String| Terms::of(|terms| terms.add_keyword(name, value));
        conditions.push(values.iter().map(term).collect());
    }

    conditions.extend(
        filter
            .network
            .map(|network| vec![Terms::of(|terms| terms.add_networks(network.0))]),
    );

    conditions.extend(filter.tenants.as_ref().map(|tenants| {
        // No event has the term of an empty name.
        let names = tenants
            .iter()
            .map(|tenant| tenant.as_str())
            .chain(tenants.is_empty().then_some(""));
        names
            .map(|name| Terms::of(|terms| terms.add("tenant", name.as_bytes())))
            .collect()
    }));

    if !filter.partners.is_empty() {
        conditions.push(filter.partners.iter().map(Terms::of_partner).collect());
    }

    conditions.extend(filter.path.as_ref().map(path_alternatives));
    conditions.extend(
        filter
            .tracking_id
            .as_ref()
            .map(|id| vec![Terms::of(|terms| terms.add("tracking_id", id.as_bytes()))]),
    );

    join_conditions(&conditions)
}

/// Returns the FTS5 query for one alternative of each condition, or `None` if anything may match.
pub(crate) fn join_conditions(conditions: &[Vec<String>]) -> Option<String> {
    let conditions: Vec<_> = conditions
        .iter()
        .filter(|alternatives| !alternatives.iter().any(String::is_empty))
        .map(|alternatives| format!("({})", alternatives.join("OR ")))
        .collect();
    (!conditions.is_empty()).then(|| conditions.join(" AND "))
}

fn path_alternatives(pattern: &PathPattern) -> Vec<String> {
    let text = &pattern.text;
    let mut alternatives = vec![Terms::of(|terms| terms.add_components(text.split('/')))];
    if pattern.glob.is_some() {
        // Everything from the first class or alternation to the last is treated as unknown.
        let simplified = match (text.find(['[', '{']), text.rfind([']', '}'])) {
            (Some(start), Some(end)) if start < end => {
                let unknown = if text[start..end].contains('/') { "*/*" } else { "*" };
                format!("{}{unknown}{}", &text[..start], &text[end + 1..])
            }
            _ => text.clone(),
        };

        alternatives.push(Terms::of(|terms| {
            terms.add_components(
                simplified
                    .split('/')
                    .filter(|component| !component.contains(['*', '?'])),
            );
            for literal in filter::file_name(&simplified).split(['*', '?']) {
                terms.add_ngrams(literal);
            }
        }));
    }

    alternatives
}
