//! Converts permission rules in which the first match decides to grants, in which a denial overrides an allowance.
//!
//! A rule denies an operation explicitly only if a later rule that overlaps it would allow the operation. The result is
//! exact unless an earlier rule allows the operation within such a denial; there, the denial wins.

use argosy_model::catalog::pattern::{Scope, Syntax};
use argosy_model::catalog::{Grant, GrantScope, Operation, Operations, Pattern};
use argosy_model::path::VirtualPath;

/// A set of virtual paths.
#[derive(Debug, Clone)]
pub struct Paths {
    scope: GrantScope,
    /// Lower-case text with which every path starts, after `/` is appended to it.
    prefix: String,
    /// Lower-case text with which every path ends.
    suffix: String,
}

impl Paths {
    /// Returns `path` and everything below it.
    pub fn below(path: &str) -> Option<Self> {
        let path = VirtualPath::parse(path.as_bytes()).ok()?;
        Some(Self {
            prefix: folder_prefix(&path),
            suffix: String::new(),
            scope: GrantScope::Below(path),
        })
    }

    /// Returns the paths that match `regex`. They all start with `prefix` and end with `suffix`, ignoring case.
    pub fn matching(regex: &str, prefix: &str, suffix: &str) -> Option<Self> {
        Some(Self {
            scope: GrantScope::Matching(Pattern::parse(Syntax::Regex, Scope::Path, regex).ok()?),
            prefix: prefix.to_lowercase(),
            suffix: suffix.to_lowercase(),
        })
    }

    /// Returns `false` only if no path is in both sets.
    fn may_overlap(&self, other: &Self) -> bool {
        starts_alike(&self.prefix, &other.prefix)
            && (self.suffix.ends_with(&other.suffix) || other.suffix.ends_with(&self.suffix))
    }
}

fn folder_prefix(path: &VirtualPath) -> String {
    let text = String::from_utf8_lossy(path.as_bytes()).to_lowercase();
    format!("{}/", text.trim_end_matches('/'))
}

fn starts_alike(left: &str, right: &str) -> bool {
    left.starts_with(right) || right.starts_with(left)
}

/// Decides some operations on a set of paths.
#[derive(Debug, Clone)]
pub struct Rule {
    /// The rule as the report names it.
    label: String,
    /// `None` if the set cannot be expressed. The rule then allows nothing, and its denials apply everywhere.
    paths: Option<Paths>,
    allow: Operations,
    deny: Operations,
}

impl Rule {
    /// Allows `operations` on `paths`, and denies all others.
    pub fn only(label: &str, paths: Option<Paths>, operations: Operations) -> Self {
        Self {
            label: label.to_owned(),
            paths,
            allow: operations,
            deny: filter(Operations::ALL, |operation| !operations.contains(operation)),
        }
    }

    /// Leaves the operations for which `decides` is false to later rules.
    #[must_use]
    pub fn deciding(mut self, decides: impl Fn(Operation) -> bool) -> Self {
        self.allow = filter(self.allow, &decides);
        self.deny = filter(self.deny, &decides);
        self
    }

    /// Returns the rules for the permissions of a folder, which govern its listing and the entries below it, but not
    /// its own removal or renaming.
    pub fn folder(path: &str, operations: Operations) -> Vec<Self> {
        if path == "/" {
            return vec![Self::only(path, Paths::below(path), operations)];
        }
        let entries = Paths::matching(&format!("{}/.+", escape(path)), &format!("{path}/"), "");
        Self::listing_and_entries(path, [Paths::below(path), entries], operations)
    }

    /// Returns one rule for listing the first set of paths, and one for the other operations on the second.
    pub fn listing_and_entries(
        label: &str,
        [listed, entries]: [Option<Paths>; 2],
        operations: Operations,
    ) -> Vec<Self> {
        vec![
            Self::only(label, listed, operations).deciding(|operation| operation == Operation::List),
            Self::only(label, entries, operations).deciding(|operation| operation != Operation::List),
        ]
    }
}

/// Returns the operations of `operations` for which `keep` is true.
pub fn filter(operations: Operations, keep: impl Fn(Operation) -> bool) -> Operations {
    operations.iter().filter(|operation| keep(*operation)).collect()
}

/// Rules in the form of grants.
pub struct Grants {
    rules: Vec<Rule>,
    /// Describes where the grants allow less than the rules.
    pub losses: Vec<String>,
}

impl Grants {
    pub fn new(source: &[Rule]) -> Self {
        let mut rules = Vec::new();
        let mut losses = Vec::new();
        let mut ceiling = Operations::ALL;

        for rule in source {
            if rule.paths.is_none() {
                losses.push(format!(
                    "the expression `{}` cannot be converted, so it allows nothing and limits all later rules",
                    rule.label
                ));
                ceiling = filter(ceiling, |operation| !rule.deny.contains(operation));
                continue;
            }

            let capped = filter(rule.allow, |operation| !ceiling.contains(operation));
            rules.push(Rule {
                allow: filter(rule.allow, |operation| ceiling.contains(operation)),
                deny: rule.deny.iter().chain(capped.iter()).collect(),
                ..rule.clone()
            });
        }

        for index in 0..rules.len() {
            let rule = &rules[index];
            let overlaps = |other: &&Rule| {
                let paths = rule.paths.as_ref().zip(other.paths.as_ref());
                paths.is_some_and(|(left, right)| left.may_overlap(right))
            };

            let later = rules[index + 1..].iter().filter(overlaps);
            let allowed_later: Operations = later.flat_map(|other| other.allow.iter()).collect();
            let deny = filter(rule.deny, |operation| allowed_later.contains(operation));

            for earlier in rules[..index].iter().filter(overlaps) {
                let lost = filter(earlier.allow, |operation| deny.contains(operation));
                if lost != Operations::NONE {
                    let names: Vec<_> = lost.iter().map(Operation::as_str).collect();
                    let names = names.join(", ");
                    let earlier = &earlier.label;
                    let later = &rule.label;
                    losses.push(format!(
                        "`{earlier}` loses {names} wherever `{later}` also applies, because a denial wins"
                    ));
                }
            }

            rules[index].deny = deny;
        }

        Self { rules, losses }
    }

    /// Returns the grants for the mount at `mount`.
    pub fn within(&self, mount: &VirtualPath) -> Vec<Grant> {
        let prefix = folder_prefix(mount);
        let grant = |rule: &Rule| {
            let paths = rule
                .paths
                .as_ref()
                .filter(|paths| starts_alike(&paths.prefix, &prefix))?;
            let scope = match &paths.scope {
                GrantScope::Below(path) if mount.is_within(path) => GrantScope::Below(mount.clone()),
                GrantScope::Below(path) if !path.is_within(mount) => return None,
                scope => scope.clone(),
            };
            let allow = rule.allow;
            let deny = rule.deny;
            (allow != Operations::NONE || deny != Operations::NONE).then_some(Grant { scope, allow, deny })
        };
        self.rules.iter().filter_map(grant).collect()
    }
}

/// Returns a regular expression that matches exactly `text`.
pub fn escape(text: &str) -> String {
    let mut regex = String::new();
    for character in text.chars() {
        match character {
            _ if character.is_ascii_control() => regex.push_str(&format!("\\x{:02X}", u32::from(character))),
            _ if r"\.+*?()|[]{}^$".contains(character) => regex.extend(['\\', character]),
            _ => regex.push(character),
        }
    }
    regex
}

/// The syntax of a glob.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Go's `path.Match`: wildcards do not match `/`, `[^a]` negates and `\` escapes.
    Go,
    /// Python's `fnmatch`: wildcards match `/`, and `[!a]` negates.
    Python,
}

/// Translates a glob to a regular expression over UTF-8 bytes. Returns `None` for an unusual character class.
pub fn glob_to_regex(glob: &str, dialect: Dialect, ignore_case: bool) -> Option<String> {
    let (any, slash, negation) = match dialect {
        Dialect::Go => ("[^/]*", "/", '^'),
        Dialect::Python => (".*", "", '!'),
    };
    let one_except = |class: &str| format!(r"[^{class}\x80-\xBF][\x80-\xBF]*");

    let mut regex = String::new();
    let mut characters = glob.chars();
    while let Some(character) = characters.next() {
        regex += &match character {
            '*' => any.to_owned(),
            '?' => one_except(slash),
            '\\' if dialect == Dialect::Go => escape(&characters.next()?.to_string()),
            '[' => {
                let (class, rest) = characters.as_str().split_once(']')?;
                characters = rest.chars();
                let members = class.strip_prefix(negation).unwrap_or(class);
                let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.*?".contains(&byte);
                if members.is_empty()
                    || members.ends_with('-')
                    || members.contains("--")
                    || !members.bytes().all(is_plain)
                {
                    return None;
                }
                if members == class {
                    format!("[{members}]")
                } else {
                    one_except(&format!("{members}{slash}"))
                }
            }
            // The regex engine folds only ASCII letters.
            _ if ignore_case && !character.is_ascii() => {
                format!(
                    "(?:{character}|{}|{})",
                    character.to_lowercase(),
                    character.to_uppercase()
                )
            }
            _ => escape(&character.to_string()),
        };
    }

    Some(if ignore_case { format!("(?i:{regex})") } else { regex })
}

/// Returns the text before the first and after the last wildcard of `glob`.
pub fn literal_ends(glob: &str) -> (&str, &str) {
    let is_special = |character: char| "*?[]\\".contains(character);
    let mut parts = glob.split(is_special);
    let prefix = parts.next().unwrap_or_default();
    (prefix, parts.next_back().unwrap_or(prefix))
}
