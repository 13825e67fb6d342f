//! The filters of lists. They are fields of the URL's query, so each chip is a link.

use crate::prelude::*;

/// The label, `since` and `until` of each preset period.
const PERIODS: [(&str, &str, &str); 4] = [
    ("Today", "today", ""),
    ("Yesterday", "yesterday", "yesterday"),
    ("7 days", "7d", ""),
    ("30 days", "30d", ""),
];

/// The query field with the position in a list. A change of the filters returns to the first page.
const CURSOR: &str = "after";

/// A link that sets or removes a filter.
pub struct Chip {
    /// The text.
    pub label: String,
    /// The URL of the list after the change.
    pub url: String,
    /// Whether the list already has this filter.
    pub is_current: bool,
}

impl Context {
    /// Returns the fields of the query, apart from the cursor and `names`, which are separated by spaces.
    pub fn filters_except(&self, names: &str) -> Vec<(&str, &str)> {
        let fields = self.query.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        fields
            .filter(|(name, value)| *name != CURSOR && !value.is_empty())
            .filter(|(name, _)| names.split(' ').all(|other| other != *name))
            .collect()
    }

    /// Returns a chip that replaces fields of the query. An empty value removes its field.
    pub fn chip(&self, label: &str, changes: &[(&str, &str)]) -> Chip {
        let mut kept = self.filters_except("");
        kept.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
        Chip {
            label: label.to_owned(),
            url: url(&url(self.uri.path(), &kept), changes),
            is_current: changes.iter().all(|(name, value)| self.query.is(name, value)),
        }
    }

    /// Returns a chip for each label and value of the field `name`.
    pub fn chips(&self, name: &str, choices: &[(&str, &str)]) -> Vec<Chip> {
        choices
            .iter()
            .map(|&(label, value)| self.chip(label, &[(name, value)]))
            .collect()
    }

    /// Returns the preset periods. `unset` is the label of the period that the page shows by default.
    pub fn period_chips(&self, unset: &str) -> Vec<Chip> {
        let default = self.chip(unset, &[("since", ""), ("until", "")]);
        let mut chips =
            Vec::from(PERIODS.map(|(label, since, until)| self.chip(label, &[("since", since), ("until", until)])));
        match chips.iter().position(|chip| chip.label == unset) {
            Some(index) => chips[index].is_current |= default.is_current,
            None => chips.insert(0, default),
        }
        chips
    }

    /// Describes the period of the query, unless it is a preset.
    pub fn custom_period(&self) -> Option<String> {
        if self.period_chips("").iter().any(|chip| chip.is_current) {
            return None;
        }
        let since = self.local_time(self.query.get("since"));
        let until = self.local_time(self.query.get("until"));
        Some(if until.is_empty() {
            format!("Since {since}")
        } else if since.is_empty() {
            format!("Until {until}")
        } else {
            format!("{since} – {until}")
        })
    }

    /// Returns the query field `name` if a date picker can show it, and otherwise an empty string.
    pub fn date_filter(&self, name: &str) -> &str {
        let value = self.query.get(name);
        if jiff::civil::Date::strptime("%F", value).is_ok() {
            value
        } else {
            ""
        }
    }

    /// Returns a chip that removes each of `filters` that is set. A filter is a field's name and its label.
    pub fn active_filters(&self, filters: &[(&str, &str)]) -> Vec<Chip> {
        filters
            .iter()
            .filter(|(name, _)| self.query.has(name) && !self.query.is("of", name))
            .map(|&(name, label)| self.chip(&format!("{label}: {}", self.query.get(name)), &[(name, "")]))
            .collect()
    }

    /// Returns the kind of the object of which this list is a tab.
    pub fn subject_kind(&self) -> Option<Kind> {
        [Kind::Account, Kind::Partner, Kind::Transfer]
            .into_iter()
            .find(|kind| self.query.is("of", kind.as_str()) && self.query.has(kind.as_str()))
    }

    /// Returns the name of that object.
    pub fn subject_name(&self) -> &str {
        self.query.get(self.query.get("of"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chips_keep_other_filters_and_return_to_the_first_page() {
        let request = http::Request::get("/list?partner=acme&of=partner&name=x&since=7d&after=9");
        let ctx = Context::new(Router::new(), &request.body(()).unwrap().into_parts().0);
        let periods = ctx.period_chips("Any time");
        assert_eq!(periods[1].url, "/list?partner=acme&of=partner&name=x&since=today");
        assert!(periods.iter().all(|chip| chip.is_current == (chip.label == "7 days")));
        assert_eq!(ctx.custom_period(), None);
        let active = ctx.active_filters(&[("partner", "Partner"), ("name", "Name"), ("node", "Node")]);
        assert_eq!(active.len(), 1);
        assert_eq!(active[0].url, "/list?partner=acme&of=partner&since=7d");
    }
}
