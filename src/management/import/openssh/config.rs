//! Parses `sshd_config` and evaluates it for one user. See sshd_config(5).

use std::path::Path;

use argosy_cli::error::CliError;

use super::super::{read_source, under};
use crate::limits::MAX_INCLUDE_DEPTH;

/// One line of the configuration.
pub struct Directive {
    /// The keyword as it is written.
    pub keyword: String,
    pub arguments: Vec<String>,
    /// The arguments of the `Match` lines that enclose it.
    criteria: Vec<String>,
}

impl Directive {
    pub fn is(&self, keyword: &str) -> bool {
        self.keyword.eq_ignore_ascii_case(keyword)
    }

    pub fn is_global(&self) -> bool {
        self.criteria.is_empty()
    }

    /// Returns whether the directive applies to a user, or `None` if that depends on the connection.
    pub fn applies_to(&self, name: &str, groups: &[&str]) -> Option<bool> {
        let mut words = self.criteria.iter();
        let mut is_certain = true;
        while let Some(criterion) = words.next() {
            let names = match criterion.to_lowercase().as_str() {
                "all" => continue,
                "invalid-user" => return Some(false),
                "user" => &[name][..],
                "group" => groups,
                _ => {
                    is_certain = false;
                    words.next();
                    continue;
                }
            };
            if !matches_list(words.next()?.split(','), names) {
                return Some(false);
            }
        }
        is_certain.then_some(true)
    }
}

/// Appends the directives of the file at `path` and of the files that it includes.
pub fn parse(
    root: &Path,
    path: &Path,
    outer: &[String],
    depth: usize,
    directives: &mut Vec<Directive>,
) -> Result<(), CliError> {
    if depth > MAX_INCLUDE_DEPTH {
        return Err(CliError::failed(format!(
            "{}: `Include` is nested too deeply",
            path.display()
        )));
    }

    let mut criteria = outer.to_vec();
    for line in read_source(path)?
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (keyword, rest) = line.split_once([' ', '\t', '=']).unwrap_or((line, ""));
        let arguments = split_words(rest.trim_start().trim_start_matches('='));

        if keyword.eq_ignore_ascii_case("Match") {
            let words = arguments.iter().flat_map(|word| word.splitn(2, '=')).map(str::to_owned);
            criteria = outer.iter().cloned().chain(words).collect();
        } else if keyword.eq_ignore_ascii_case("Include") {
            for pattern in &arguments {
                let absolute = if pattern.starts_with('/') {
                    pattern.clone()
                } else {
                    format!("/etc/ssh/{pattern}")
                };
                let (directory, name) = absolute.rsplit_once('/').unwrap_or_default();
                if directory.contains(['*', '?', '[']) || name.contains('[') {
                    return Err(CliError::failed(format!("cannot follow `Include {pattern}`"))
                        .with_hint("use `*` only in the file name"));
                }

                let entries = match under(root, directory).read_dir() {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                    entries => entries
                        .map_err(|error| CliError::failed(format!("cannot read {directory}")).with_source(error))?,
                };

                let matching = entries
                    .flatten()
                    .filter(|entry| matches(name, &entry.file_name().to_string_lossy()));
                let mut files: Vec<_> = matching.map(|entry| entry.path()).collect();
                files.sort();
                for file in files {
                    parse(root, &file, &criteria, depth + 1, directives)?;
                }
            }
        } else {
            directives.push(Directive {
                keyword: keyword.to_owned(),
                arguments,
                criteria: criteria.clone(),
            });
        }
    }

    Ok(())
}

/// Splits at whitespace outside quotes, up to a comment.
fn split_words(text: &str) -> Vec<String> {
    let mut quote = None;
    let words = text.split(|character: char| {
        match quote {
            Some(open) if open == character => quote = None,
            None if matches!(character, '"' | '\'') => quote = Some(character),
            _ => {}
        }
        quote.is_none() && character.is_whitespace()
    });
    let words = words
        .filter(|word| !word.is_empty())
        .take_while(|word| !word.starts_with('#'));
    words.map(|word| word.replace(['"', '\''], "")).collect()
}

/// Returns whether one of `names` matches one of `patterns`, and none matches a negated one.
pub fn matches_list<'a>(patterns: impl Iterator<Item = &'a str>, names: &[&str]) -> bool {
    let mut found = false;
    for pattern in patterns {
        let negated = pattern.strip_prefix('!');
        if names.iter().any(|name| matches(negated.unwrap_or(pattern), name)) {
            if negated.is_some() {
                return false;
            }
            found = true;
        }
    }
    found
}

/// Matches `text` against a pattern with `*` and `?`.
pub fn matches(pattern: &str, text: &str) -> bool {
    // Element i says whether the pattern so far matches the first i bytes.
    let mut reached: Vec<_> = (0..=text.len()).map(|length| length == 0).collect();
    for symbol in pattern.bytes() {
        if symbol == b'*' {
            let first = reached.iter().position(|reached| *reached).unwrap_or(reached.len());
            reached[first..].fill(true);
        } else {
            let next = text
                .bytes()
                .zip(&reached)
                .map(|(byte, reached)| *reached && (symbol == b'?' || symbol == byte));
            reached = [false].into_iter().chain(next).collect();
        }
    }
    reached[text.len()]
}
