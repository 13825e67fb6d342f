//! Templates that derive a file name from another, such as `{date:%Y/%m}/{stem}.csv`.
//!
//! Names are bytes and need not be UTF-8. They are inserted once and never interpreted.

use argosy_util::error::explained;
use jiff::{Span, ZonedDateTime};

use super::Pattern;
use crate::clock::UnixMillis;

/// An invalid template. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NameTemplateError {
    #[error("has an unmatched brace")]
    #[hint("use placeholders such as `{{name}}`")]
    Brace,
    #[error("has the invalid date `{{{0}}}`")]
    #[hint("use one such as `{{date:%Y%m%d}}` or `{{date-1d:%Y%m%d}}`")]
    Date(String),
    #[error("uses `{{{0}}}`")]
    #[hint("use name, stem, ext, date, mtime, seq, uuid, sender or a group of the source's regex")]
    UnknownPlaceholder(String),
    #[error("has `$` before a placeholder")]
    #[hint("remove the `$`")]
    Dollar,
    #[error("must be a relative path without empty, `.` or `..` components")]
    NotRelative,
}

/// How a time is written: `-1d:%Y%m%d` in `{date-1d:%Y%m%d}`.
#[derive(Debug, Clone)]
struct DateFormat {
    offset: Span,
    format: String,
}

impl DateFormat {
    fn parse(text: &str) -> Option<Self> {
        let (offset, format) = text.split_once(':').unwrap_or((text, "%Y-%m-%d"));
        let parsed = Self {
            offset: if offset.is_empty() {
                Span::new()
            } else {
                offset.parse().ok()?
            },
            format: format.to_owned(),
        };
        // `YYYYMMDD`, `%yyyy`, `%Y%M` and `-1m` are valid, but do not mean what their author expects.
        let is_foreign = ["%yy", "%YY", "%MM", "%mm", "%dd", "%DD", "%HH", "%Y%M", "%Y-%M"]
            .iter()
            .any(|letters| format.contains(*letters));
        let is_plausible = format.contains('%') && !is_foreign && parsed.offset.get_minutes() == 0;
        if !is_plausible {
            return None;
        }
        parsed.render(&ZonedDateTime::UNIX_EPOCH).map(|_| parsed)
    }

    fn render(&self, time: &ZonedDateTime) -> Option<String> {
        jiff::fmt::strtime::format(&self.format, &time.checked_add(self.offset).ok()?).ok()
    }
}

#[derive(Debug, Clone)]
enum Part {
    Text(String),
    Name,
    Stem,
    Extension,
    Date(DateFormat),
    Modified(DateFormat),
    /// With the minimum number of digits.
    Sequence(usize),
    Uuid,
    Sender,
    Group(usize),
}

/// What the placeholders of a [`NameTemplate`] stand for.
#[derive(Debug, Clone)]
pub struct NameValues<'a> {
    /// The name of the file.
    pub name: &'a [u8],
    /// The groups of the regular expression, by number.
    pub groups: &'a [&'a [u8]],
    /// The current time. Its zone also applies to `modified`.
    pub time: ZonedDateTime,
    /// The modification time of the file.
    pub modified: UnixMillis,
    /// The sequence number.
    pub sequence: u64,
    /// The unique ID.
    pub uuid: &'a str,
    /// Who has sent the file.
    pub sender: &'a str,
}

impl<'a> NameValues<'a> {
    /// Returns the values for a template that uses only the name.
    pub fn of(name: &'a [u8]) -> Self {
        Self {
            name,
            groups: &[],
            time: ZonedDateTime::UNIX_EPOCH,
            modified: UnixMillis(0),
            sequence: 0,
            uuid: "",
            sender: "",
        }
    }
}

/// A parsed template.
///
/// For `a.tar.gz`, `{name}` is the whole name, `{stem}` is `a.tar` and `{ext}` is `.gz`. `{1}` and `{NAME}` are groups of
/// a regular expression. `{date:FORMAT}` formats the current time as strftime does, and `{date}` is `{date:%Y-%m-%d}`.
/// `{date-1d}` and `{date+2h:FORMAT}` shift it, and `{mtime}` does all this with the file's time. `{seq}` or
/// `{seq:DIGITS}`, `{uuid}` and `{sender}` are the other [`NameValues`].
#[derive(Debug, Clone)]
pub struct NameTemplate(Vec<Part>);

impl NameTemplate {
    /// Parses `text`, which can refer to the groups of `regex`.
    pub fn parse(text: &str, regex: Option<&Pattern>) -> Result<Self, NameTemplateError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            let (placeholder, after) = after.split_once('}').ok_or(NameTemplateError::Brace)?;
            if before.ends_with('$') {
                return Err(NameTemplateError::Dollar);
            }
            parts.extend([Part::Text(before.to_owned()), parse_placeholder(placeholder, regex)?]);
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        if parts
            .iter()
            .any(|part| matches!(part, Part::Text(text) if text.contains('}')))
        {
            return Err(NameTemplateError::Brace);
        }
        if text.split('/').any(|component| matches!(component, "" | "." | "..")) {
            return Err(NameTemplateError::NotRelative);
        }
        Ok(Self(parts))
    }

    /// Renders the template. The result depends on untrusted names, so the caller must validate it.
    pub fn render(&self, values: &NameValues<'_>) -> Vec<u8> {
        let NameValues { name, time, .. } = values;
        let dot = name.iter().rposition(|byte| *byte == b'.').filter(|index| *index > 0);
        let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));

        let mut rendered = Vec::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => rendered.extend(text.bytes()),
                Part::Name => rendered.extend(*name),
                Part::Stem => rendered.extend(stem),
                Part::Extension => rendered.extend(extension),
                Part::Date(format) => rendered.extend(format.render(time).unwrap_or_default().bytes()),
                Part::Modified(format) => {
                    let modified = values
                        .modified
                        .to_timestamp()
                        .to_zoned_datetime(time.time_zone().clone());
                    rendered.extend(format.render(&modified).unwrap_or_default().bytes());
                }
                Part::Sequence(digits) => rendered.extend(format!("{:0digits$}", values.sequence).bytes()),
                Part::Uuid => rendered.extend(values.uuid.bytes()),
                Part::Sender => rendered.extend(values.sender.replace(['/', '\\'], "_").bytes()),
                Part::Group(index) => rendered.extend(values.groups.get(*index).copied().unwrap_or_default()),
            }
        }

        rendered
    }

    /// Returns whether the result depends on the file's name.
    pub fn uses_name(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Name | Part::Stem))
    }

    /// Returns whether the result depends on nothing but the file's name.
    pub fn uses_only_name(&self) -> bool {
        (self.0.iter()).all(|part| matches!(part, Part::Text(_) | Part::Name | Part::Stem | Part::Extension))
    }

    /// Returns whether the result depends on nothing but the file's name and the times.
    pub(crate) fn needs_no_delivery(&self) -> bool {
        !(self.0.iter()).any(|part| matches!(part, Part::Sequence(_) | Part::Uuid | Part::Sender))
    }

    /// Returns whether the template has `{mtime}`.
    pub fn uses_modified(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Modified(_)))
    }

    /// Returns whether the template has `{seq}`.
    pub fn uses_sequence(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Sequence(_)))
    }

    /// Returns whether the result differs with the name of the file, and with nothing else.
    pub fn depends_only_on_name(&self) -> bool {
        let mut placeholders = self.0.iter().filter(|part| !matches!(part, Part::Text(_))).peekable();
        placeholders.peek().is_some()
            && placeholders.all(|part| matches!(part, Part::Name | Part::Stem | Part::Group(_)))
    }

    /// Returns the depth of the first folder that a group of the source's expression names, if there is one.
    pub fn sorting_depth(&self) -> Option<usize> {
        let slashes = |parts: &[Part]| -> usize {
            let count = |part: &Part| match part {
                Part::Text(text) => text.matches('/').count(),
                _ => 0,
            };
            parts.iter().map(count).sum()
        };

        let first = self.0.iter().position(|part| matches!(part, Part::Group(_)))?;
        let (before, after) = self.0.split_at(first);
        (slashes(after) > 0).then(|| slashes(before))
    }

    /// Returns whether the template has `{sender}`.
    pub fn uses_sender(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Sender))
    }

    /// Returns whether `name` has the text before the first placeholder and after the last one, as every result does.
    pub fn may_yield(&self, name: &[u8]) -> bool {
        match self.0.as_slice() {
            [Part::Text(text)] => name == text.as_bytes(),
            [Part::Text(prefix), .., Part::Text(suffix)] => (name.strip_prefix(prefix.as_bytes()))
                .is_some_and(|rest| rest.len() > suffix.len() && rest.ends_with(suffix.as_bytes())),
            _ => false,
        }
    }

    /// Replaces each `{date}` in `text`, which may be a glob or a path. Other braces stay.
    ///
    /// # Errors
    /// Fails if a date is invalid.
    pub fn expand_dates(text: &str, time: &ZonedDateTime) -> Result<String, NameTemplateError> {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some(start) = rest.find("{date") {
            let (placeholder, after) = rest[start + 1..].split_once('}').ok_or(NameTemplateError::Brace)?;
            match parse_placeholder(placeholder, None) {
                Ok(Part::Date(_)) if rest[..start].ends_with('$') => return Err(NameTemplateError::Dollar),
                Ok(Part::Date(format)) => {
                    expanded += &(rest[..start].to_owned() + &format.render(time).unwrap_or_default())
                }
                Err(error @ NameTemplateError::Date(_)) => return Err(error),
                _ => expanded += &rest[..rest.len() - after.len()],
            }
            rest = after;
        }
        Ok(expanded + rest)
    }
}

fn parse_placeholder(placeholder: &str, regex: Option<&Pattern>) -> Result<Part, NameTemplateError> {
    let unknown = || NameTemplateError::UnknownPlaceholder(placeholder.to_owned());
    let (word, rest) = placeholder.split_at(placeholder.find([':', '+', '-']).unwrap_or(placeholder.len()));
    let date = || DateFormat::parse(rest).ok_or_else(|| NameTemplateError::Date(placeholder.to_owned()));
    if let Some(index) = regex.and_then(|regex| regex.group_index(placeholder)) {
        return Ok(Part::Group(index));
    }
    Ok(match (word, rest) {
        ("name", "") => Part::Name,
        ("stem", "") => Part::Stem,
        ("ext", "") => Part::Extension,
        ("date", _) => Part::Date(date()?),
        ("mtime", _) => Part::Modified(date()?),
        ("seq", "") => Part::Sequence(1),
        ("seq", _) => {
            let digits = rest.strip_prefix(':').and_then(|digits| digits.parse().ok());
            Part::Sequence(digits.filter(|digits| *digits <= 20).ok_or_else(unknown)?)
        }
        ("uuid", "") => Part::Uuid,
        ("sender", "") => Part::Sender,
        _ => return Err(unknown()),
    })
}

#[cfg(test)]
mod tests {
    use super::super::pattern::{Scope, Syntax};
    use super::NameTemplateError::{Brace, Date, NotRelative, UnknownPlaceholder};
    use super::*;

    fn time() -> ZonedDateTime {
        "2026-03-04T23:30:00+01:00[Europe/Berlin]".parse().unwrap()
    }

    #[test]
    fn renders_placeholders_once_and_rejects_invalid_ones() {
        let regex = Pattern::parse(Syntax::Regex, Scope::FileName, r"(?<partner>\w+)_(\d+)(x)?.*").unwrap();
        let name = b"acme_17{name}.tar.gz";
        let values = NameValues {
            name,
            groups: &regex.groups(name),
            time: time(),
            modified: UnixMillis(86_399_000),
            sequence: 42,
            uuid: "u",
            sender: "ldap/bob",
        };
        for (text, expected) in [
            ("{name}.pgp", Ok("acme_17{name}.tar.gz.pgp")),
            ("{stem}-{date}{ext}", Ok("acme_17{name}.tar-2026-03-04.gz")),
            ("{partner}/{date:%Y/%H%M}/{2}{3}", Ok("acme/2026/2330/17")),
            ("{date-1d} {date+1h:%d} {date-1mo:%m}", Ok("2026-03-03 05 02")),
            ("{mtime:%d %H:%M}", Ok("02 00:59")),
            ("{seq}-{seq:5}-{uuid}-{sender}", Ok("42-00042-u-ldap_bob")),
            ("{4}", Err(UnknownPlaceholder("4".to_owned()))),
            ("{seq:99}", Err(UnknownPlaceholder("seq:99".to_owned()))),
            ("{date:%}", Err(Date("date:%".to_owned()))),
            ("{date-1x}", Err(Date("date-1x".to_owned()))),
            ("{date-1m}", Err(Date("date-1m".to_owned()))),
            ("{date:YYYY}", Err(Date("date:YYYY".to_owned()))),
            ("{date:%yyyy}", Err(Date("date:%yyyy".to_owned()))),
            ("${name}", Err(NameTemplateError::Dollar)),
            ("{name", Err(Brace)),
            ("name}", Err(Brace)),
            ("/{name}", Err(NotRelative)),
            ("../{name}", Err(NotRelative)),
        ] {
            let rendered = NameTemplate::parse(text, Some(&regex)).map(|template| template.render(&values));
            assert_eq!(rendered, expected.map(Vec::from), "{text}");
        }
    }

    #[test]
    fn expands_only_dates() {
        let expanded = NameTemplate::expand_dates("{a,b}_{date-1d:%Y%m%d}.{dates,txt}", &time());
        assert_eq!(expanded.unwrap(), "{a,b}_20260303.{dates,txt}");
    }
}
