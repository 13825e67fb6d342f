//! Query parameters of list requests: pagination, name patterns and filters. Unknown parameters are rejected.
//!
//! The filters of each kind are defined in `dto`.

use argosy_api::limits::MAX_FILTER_BYTES;
use argosy_api::objects::{ListObjects, NamePattern};
use argosy_api::{Problem, objects};
use argosy_model::ids::Name;

use crate::request::options;
use crate::request::options::page_size;

/// The type of value that a filter accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilterType {
    /// `true` or `false`.
    Bool,
    /// Any string.
    Text,
    /// One of the listed strings.
    Enum(&'static [&'static str]),
}

/// Compares an object with a filter's value.
enum Predicate<T: 'static> {
    Bool(fn(&T, bool) -> bool),
    Text(fn(&T, &str) -> bool),
}

/// A property by which objects can be filtered.
pub struct Filter<T: 'static> {
    /// The name of the query parameter.
    pub name: &'static str,
    /// The type of the parameter's value.
    pub value_type: FilterType,
    predicate: Predicate<T>,
}

impl<T> Filter<T> {
    /// Creates a filter that accepts `true` or `false`.
    pub const fn boolean(name: &'static str, predicate: fn(&T, bool) -> bool) -> Self {
        Self {
            name,
            value_type: FilterType::Bool,
            predicate: Predicate::Bool(predicate),
        }
    }

    /// Creates a filter that accepts any string.
    pub const fn text(name: &'static str, predicate: fn(&T, &str) -> bool) -> Self {
        Self {
            name,
            value_type: FilterType::Text,
            predicate: Predicate::Text(predicate),
        }
    }

    /// Creates a filter that accepts one of `choices`.
    pub const fn one_of(name: &'static str, choices: &'static [&'static str], predicate: fn(&T, &str) -> bool) -> Self {
        Self {
            name,
            value_type: FilterType::Enum(choices),
            predicate: Predicate::Text(predicate),
        }
    }
}

/// The parsed query of a list request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListQuery {
    /// The maximum number of objects per page.
    pub limit: usize,
    /// The page starts after this name.
    pub after: Option<Name>,
    /// The pattern that names must match.
    pub name: Glob,
    /// Filter names and their validated values.
    pub filters: Vec<(String, String)>,
}

/// One page of a list.
#[derive(Debug, Default)]
pub struct Page {
    /// The objects on the page.
    pub objects: Vec<objects::Object>,
    /// The `after` value for the next page, if there may be one. An empty page can have a next page, because a request
    /// scans at most [`limits::MAX_SCANNED_OBJECTS`] objects.
    pub next: Option<Name>,
}

impl ListQuery {
    /// Returns `true` if `name` matches the name pattern, or if there is no pattern.
    pub fn matches_name(&self, name: &str) -> bool {
        self.name.matches(name)
    }

    /// Returns `true` if the object matches the name pattern and all filters.
    pub fn matches<T>(&self, name: &str, object: &T, supported: &[Filter<T>]) -> bool {
        self.matches_name(name)
            && self.filters.iter().all(|(filter_name, value)| {
                supported
                    .iter()
                    .find(|filter| filter.name == filter_name)
                    .is_some_and(|filter| match filter.predicate {
                        Predicate::Bool(predicate) => predicate(object, value == "true"),
                        Predicate::Text(predicate) => predicate(object, value),
                    })
            })
    }

    /// Parses the query of a list that has the `supported` filters.
    pub fn parse(request: &ListObjects, supported: &[(&'static str, FilterType)]) -> Result<Self, Problem> {
        for (parameter, value) in &request.filters {
            let Some((name, value_type)) = supported.iter().find(|(name, _)| name == parameter) else {
                let mut known = vec!["limit", "after", "name", "consistency", "min_revision"];
                known.extend(supported.iter().map(|(name, _)| *name));
                return Err(super::extract::unknown_parameter(parameter, &known));
            };
            validate_filter_value(name, *value_type, value)?;
        }
        Ok(Self {
            limit: page_size(&request.page),
            after: options::cursor(&request.page, |text| Name::parse(text).ok())?,
            name: request.pattern.clone().into(),
            filters: request.filters.clone().into_iter().collect(),
        })
    }
}

fn validate_filter_value(name: &str, value_type: FilterType, value: &str) -> Result<(), Problem> {
    let malformed = |detail: String| Err(Problem::malformed(detail));
    match value_type {
        FilterType::Bool if !["true", "false"].contains(&value) => malformed(format!("`{name}` must be true or false")),
        FilterType::Enum(choices) if !choices.contains(&value) => {
            malformed(format!("`{name}` must be one of {}", choices.join(", ")))
        }
        _ if value.len() > MAX_FILTER_BYTES => malformed(format!(
            "`{name}` is {} bytes long; the limit is {}",
            value.len(),
            MAX_FILTER_BYTES
        )),
        _ => Ok(()),
    }
}

/// A name pattern. `*` matches any sequence of characters, `?` matches one character, and case is ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob(Vec<char>);

impl From<NamePattern> for Glob {
    fn from(pattern: NamePattern) -> Self {
        Self(
            pattern
                .name
                .as_deref()
                .unwrap_or("*")
                .chars()
                .flat_map(char::to_lowercase)
                .collect(),
        )
    }
}

impl Glob {
    /// Returns `true` if the pattern matches all of `text`. The worst-case time is O(pattern length × text length).
    pub fn matches(&self, text: &str) -> bool {
        let text: Vec<char> = text.chars().flat_map(char::to_lowercase).collect();
        let mut text_pos = 0;
        let mut pattern_pos = 0;
        // The position of the last `*` in the pattern, and the end of the text that it has matched so far.
        let mut star: Option<(usize, usize)> = None;

        while text_pos < text.len() {
            match self.0.get(pattern_pos) {
                Some('*') => {
                    star = Some((pattern_pos, text_pos));
                    pattern_pos += 1;
                }
                Some(character) if *character == '?' || *character == text[text_pos] => {
                    text_pos += 1;
                    pattern_pos += 1;
                }
                _ => match star {
                    Some((star_pos, star_end)) => {
                        star = Some((star_pos, star_end + 1));
                        text_pos = star_end + 1;
                        pattern_pos = star_pos + 1;
                    }
                    None => return false,
                },
            }
        }

        self.0[pattern_pos..].iter().all(|character| *character == '*')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glob_matches_entire_name() {
        for (pattern, text, expected) in [
            ("alice", "alice", true),
            ("alice", "alice2", false),
            ("a*", "alice", true),
            ("*", "x", true),
            ("*e", "alice", true),
            ("a*c*e", "alice", true),
            ("a*c*f", "alice", false),
            ("?lice", "alice", true),
            ("?", "ü", true),
            ("??", "ü", false),
            ("a[b]", "ab", false),
            ("a[b]", "a[b]", true),
            ("**a**", "bab", true),
            ("Alice", "alice", false),
        ] {
            assert_eq!(
                Glob(pattern.chars().collect()).matches(text),
                expected,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn glob_with_many_stars_is_not_exponential() {
        let pattern = Glob("*a".repeat(100).chars().collect());
        let text = format!("{}b", "a".repeat(128));
        // Use the fastest run, because a busy machine can delay any of them.
        let times = (0..20).map(|_| {
            let started = std::time::Instant::now();
            assert!(!pattern.matches(&text));
            started.elapsed()
        });
        assert!(times.min().unwrap().as_millis() < 100);
    }
}
