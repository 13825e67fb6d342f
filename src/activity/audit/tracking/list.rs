//! Searches the files. As for events, an inverted index yields candidates in order of time, and the filter decides.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Instant;

use argosy_api::files::TrackingFilter;
use argosy_events::filter::PathPattern;
use argosy_events::partners::PartnerFilter;
use argosy_events::tracking::{TrackedFile, TrackedFiles, Tracking};
use argosy_model::catalog::ObjectId;
use argosy_model::clock::UnixMillis;
use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};

use super::Viewer;
use super::codec::Hex;
use super::state::FileRow;
use crate::search::terms::{Terms, join_conditions};
use crate::search::{COUNTER_BITS, keys_at, limits};
use crate::{AuditIndex, IndexError, SearchError};
use argosy_events::tracking::Direction;

/// Number of copies and deliveries at which a page is full.
const MAX_PAGE_DETAILS: usize = 10_000;

/// An additional state in the index, for a file whose state depends on the tenant that asks.
const CROSSED: &str = "crossed";

/// The position of a file in the results, which is the same on every node. Written as `MILLISECONDS_ID`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileCursor(i64, String);

impl FileCursor {
    /// Parses [`TrackedFiles::next`].
    pub fn parse(text: &str) -> Option<Self> {
        let (time, id) = text.split_once('_')?;
        Some(Self(time.parse().ok()?, id.to_owned()))
    }
}

/// A request for one page of files.
#[derive(Debug, Clone, Default)]
pub struct FileSearch {
    /// The conditions. A name in `partner` selects every partner that has had it; an ID selects one.
    pub filter: TrackingFilter,
    /// The earliest arrival, inclusive.
    pub since: Option<UnixMillis>,
    /// The latest arrival, exclusive.
    pub until: Option<UnixMillis>,
    /// The end of the previous page.
    pub after: Option<FileCursor>,
    /// The maximum number of files.
    pub limit: usize,
}

/// Returns the values by which a file is found as a whole, with their kinds.
fn keywords(file: &TrackedFile) -> Vec<(&'static str, String)> {
    let mut keywords = vec![("state", file.state.to_string())];
    for account in file
        .sender
        .iter()
        .chain(file.downloads.iter().map(|download| &download.account))
    {
        let without_provider = account.split_once('/').map(|(_, name)| name);
        keywords.extend(
            without_provider
                .into_iter()
                .chain([account.as_str()])
                .map(|name| ("account", name.to_lowercase())),
        );
    }
    keywords.extend(
        file.deliveries
            .iter()
            .map(|delivery| ("transfer", delivery.transfer.as_str().to_lowercase())),
    );
    keywords
}

/// Returns the terms of a file that has arrived as `first_name`.
pub(super) fn terms(row: &FileRow, file: &TrackedFile, first_name: &str) -> String {
    Terms::of(|terms| {
        for (kind, value) in keywords(file) {
            terms.add(kind, value.as_bytes());
        }
        for id in row.entries.iter().map(|entry| entry.tenant_id).chain(file.sender_id) {
            terms.add("viewer", id.to_string().as_bytes());
        }
        for partner in &row.partners {
            terms.add_partner(partner.id, partner.name.as_str());
        }
        if row.has_crossed() {
            terms.add("state", CROSSED.as_bytes());
            for entry in &row.entries {
                terms.add_ngrams(&entry.name.to_lowercase());
            }
        }
        terms.add("id", file.id.as_bytes());
        terms.add_ngrams(&file.name.to_lowercase());
        if first_name != file.name {
            terms.add_ngrams(&first_name.to_lowercase());
        }
    })
}

impl FileSearch {
    fn partner(&self) -> Option<PartnerFilter> {
        self.filter.partner.as_deref().map(PartnerFilter::parse)
    }

    fn accepts_partners(&self, row: &FileRow, viewer: &Viewer) -> bool {
        let wanted = self.partner();
        let direction = self.filter.direction;
        if wanted.is_none() && direction.is_none() {
            return true;
        }

        let sender = row.sending_partner().map(|partner| partner.id);
        row.partners_for(viewer).iter().any(|partner| {
            let is_sender = Some(partner.id) == sender;
            wanted
                .as_ref()
                .is_none_or(|wanted| wanted.matches(partner.id, partner.name.as_str()))
                && direction.is_none_or(|direction| is_sender == (direction == Direction::Inbound))
        })
    }

    /// Returns the accepted values of each kind of keyword that has a condition.
    fn conditions(&self) -> Vec<(&'static str, Vec<String>)> {
        let lower = |value: &Option<String>| Vec::from_iter(value.as_deref().map(str::to_lowercase));
        let mut conditions = vec![
            ("state", self.filter.state.iter().map(ToString::to_string).collect()),
            ("account", lower(&self.filter.account)),
            ("transfer", lower(&self.filter.transfer)),
        ];
        conditions.retain(|(_, values)| !values.is_empty());
        conditions
    }

    /// Returns the query for `file_terms`, or `None` if any file may match.
    fn query(&self, viewer: &Viewer, name: Option<&PathPattern>) -> Option<String> {
        let term = |kind: &str, value: &str| Terms::of(|terms| terms.add(kind, value.as_bytes()));
        let mut conditions = Vec::new();
        for (kind, mut values) in self.conditions() {
            if kind == "state" && matches!(viewer, Viewer::Tenants(_)) {
                values.push(CROSSED.to_owned());
            }
            conditions.push(Vec::from_iter(values.iter().map(|value| term(kind, value))));
        }
        conditions.extend(self.partner().map(|partner| vec![Terms::of_partner(&partner)]));
        if let Some(ids) = viewer.ids() {
            // No ID is empty, which keeps the condition valid for an empty list.
            let ids = ids.iter().map(ToString::to_string).chain([String::new()]);
            conditions.push(ids.map(|id| term("viewer", &id)).collect());
        }
        if let Some(PathPattern { text, .. }) = name {
            let literals = text.split(['[', '{']).next().unwrap_or_default().split(['*', '?']);
            conditions.push(vec![
                term("id", text),
                Terms::of(|terms| literals.for_each(|literal| terms.add_ngrams(literal))),
            ]);
        }
        join_conditions(&conditions)
    }

    fn run(&self, db: &Connection, viewer: &Viewer) -> Result<TrackedFiles, IndexError> {
        let name = self.filter.name.as_deref().map(PathPattern::new);
        let conditions = self.conditions();

        let ends = [
            self.until.map(|until| keys_at(until.0).0 - 1),
            self.after.as_ref().map(|after| keys_at(after.0).1),
        ];
        let mut parameters = vec![
            Value::Integer(self.since.map_or(0, |since| keys_at(since.0).0)),
            Value::Integer(ends.into_iter().flatten().min().unwrap_or(i64::MAX)),
        ];

        let mut sql = "SELECT key, id FROM files WHERE key BETWEEN ? AND ? ORDER BY key DESC";
        if let Some(query) = self.query(viewer, name.as_ref()) {
            parameters.push(Value::Text(query));
            sql = "SELECT key, id FROM file_terms CROSS JOIN files ON key = file_terms.rowid
                   WHERE file_terms.rowid BETWEEN ? AND ? AND file_terms MATCH ? ORDER BY file_terms.rowid DESC";
        }

        let mut statement = db.prepare(sql)?;
        let mut candidates = statement
            .query_map(params_from_iter(parameters), |row| {
                let id = row.get::<_, Hex>(1)?.to_string();
                Ok(FileCursor(row.get::<_, i64>(0)? >> COUNTER_BITS, id))
            })?
            .peekable();
        let mut page = TrackedFiles::default();
        let mut details = 0;
        let deadline = Instant::now() + limits::PAGE_TIME;

        while let Some(first) = candidates.next().transpose()? {
            // The order of keys within a millisecond differs between nodes.
            let mut group = vec![first];
            while let Some(next) = candidates.next_if(|next| next.as_ref().is_ok_and(|next| next.0 == group[0].0)) {
                group.push(next?);
            }

            group.retain(|candidate| self.after.as_ref().is_none_or(|after| candidate < after));
            group.sort_by_key(|candidate| Reverse(candidate.1.clone()));

            for FileCursor(time, id) in group {
                if page.next.is_some()
                    && (page.files.len() >= self.limit || details >= MAX_PAGE_DETAILS || Instant::now() >= deadline)
                {
                    return Ok(page);
                }
                page.next = Some(format!("{time}_{id}"));

                let row = FileRow::load(db, &id)?.unwrap_or_default();
                if !viewer.may_see(&row) || !self.accepts_partners(&row, viewer) {
                    continue;
                }
                let Some((file, arrival)) = row.describe(db, &id, viewer)?.zip(row.arrival_for(viewer)) else {
                    continue;
                };

                let keywords = keywords(&file);
                let is_met = |(kind, values): &(&str, Vec<String>)| {
                    keywords
                        .iter()
                        .any(|(own, value)| own == kind && values.contains(value))
                };
                let has_name = |pattern: &PathPattern| {
                    pattern.text == id
                        || [&file.name, &arrival.name]
                            .iter()
                            .any(|name| name.to_lowercase().contains(&pattern.text) || pattern.matches(name))
                };

                if conditions.iter().all(is_met) && name.as_ref().is_none_or(has_name) {
                    details += file.copies.len() + file.deliveries.len();
                    page.files.push(file);
                }
            }
        }

        // Otherwise `next` would show whether something that is hidden from a tenant matches.
        if matches!(viewer, Viewer::Tenants(_)) && page.files.len() >= self.limit {
            return Ok(page);
        }
        Ok(TrackedFiles { next: None, ..page })
    }
}

impl AuditIndex {
    /// Returns one page of the indexed files that `viewer` may see, without [`TrackedFiles::gaps`].
    pub async fn files(self: &Arc<Self>, viewer: Viewer, search: FileSearch) -> Result<TrackedFiles, SearchError> {
        self.read(move |db| search.run(db, &viewer)).await
    }

    /// Returns the partners that have sent the files `ids`, or any file from which they were made.
    pub(crate) async fn sending_partners(self: &Arc<Self>, ids: Vec<String>) -> Result<Vec<ObjectId>, SearchError> {
        self.check_caught_up().await?;
        let complete_since = self.complete_since();
        let senders = self.read_now(move |db| FileRow::senders(db, ids)).await?;

        if senders
            .since
            .is_some_and(|since| since < complete_since.max(self.complete_since()))
        {
            return Err(SearchError::NotReady);
        }
        Ok(Vec::from_iter(senders.partners))
    }

    /// Returns the file with the tracking ID `id`, if `viewer` may see it.
    ///
    /// # Errors
    /// Returns [`SearchError::NotReady`] until a rebuild has reached the time of the file.
    pub async fn file(self: &Arc<Self>, viewer: Viewer, id: &str) -> Result<Option<TrackedFile>, SearchError> {
        self.wait_until_indexed().await;
        let id = id.to_lowercase();

        let tracking = Tracking {
            id: id.clone(),
            sender: None,
            sender_id: None,
        };
        self.check_rebuilt_since(tracking.time().unwrap_or(UnixMillis(0)))?;

        self.read_now(move |db| match FileRow::load(db, &id)? {
            Some(row) if viewer.may_see(&row) => row.describe(db, &id, &viewer),
            _ => Ok(None),
        })
        .await
    }
}
