//! Restrictions on file names, file sizes, login hours and bandwidth.

use std::sync::LazyLock;

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use smart_default::SmartDefault;

use super::pattern::{Scope, Syntax};
use super::{AllowList, Pattern, StaticDefault};
use crate::catalog::FieldError;
use crate::catalog::limits::{MAX_FILE_PATTERNS, MAX_HOUR_RANGES};
use crate::units::ByteSize;

const MINUTES_PER_DAY: u16 = 24 * 60;

/// Restrictions for an account, a group or a service. If several set one, all apply.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Restrictions {
    /// Maximum size of an uploaded file.
    pub max_upload_size: Option<ByteSize>,
    /// Patterns for the names of the files that may be uploaded, downloaded or created by a rename.
    #[serde(serialize_with = "serialize_allowed", deserialize_with = "deserialize_allowed")]
    #[schemars(with = "AllowList<FilePattern>", length(max = MAX_FILE_PATTERNS))]
    #[schemars(extend("x-label" = "Allowed file patterns"))]
    pub files_allowed: AllowList<Pattern>,
    /// Files whose name matches one of these patterns are denied, even if they are also allowed.
    #[serde(serialize_with = "serialize_patterns", deserialize_with = "deserialize_patterns")]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS), extend("x-label" = "Denied file patterns"))]
    pub files_denied: Vec<Pattern>,
    /// The hours during which logins and sessions are allowed.
    #[schemars(length(max = MAX_HOUR_RANGES), extend("x-label" = "Login hours"))]
    pub hours: AllowList<Hours>,
    /// Maximum upload rate of all sessions, per second: across the cluster for an account, per node for a service.
    #[schemars(extend("x-min" = "1KiB"))]
    pub upload_rate: Option<ByteSize>,
    /// Maximum download rate of all sessions, per second: across the cluster for an account, per node for a service.
    #[schemars(extend("x-min" = "1KiB"))]
    pub download_rate: Option<ByteSize>,
}

impl StaticDefault for Restrictions {
    fn static_default() -> &'static Self {
        static NONE: LazyLock<Restrictions> = LazyLock::new(Restrictions::default);
        &NONE
    }
}

impl Restrictions {
    /// Checks the rules that the schema cannot express. Error paths start with `restrictions`.
    pub(crate) fn validate(&self) -> Result<(), FieldError> {
        validate_patterns("restrictions.files_allowed", self.files_allowed.items())?;
        validate_patterns("restrictions.files_denied", &self.files_denied)?;
        for (index, hours) in self.hours.items().iter().enumerate() {
            if hours.from_minute == hours.to_minute || hours.from_minute == MINUTES_PER_DAY || hours.to_minute == 0 {
                let reason = "must be before 24:00 and differ from `to`, which must be after 00:00";
                return Err(FieldError::new(format!("restrictions.hours[{index}].from"), reason));
            }
        }
        Ok(())
    }
}

/// Checks the list of file name patterns in `field`.
pub(crate) fn validate_patterns(field: &str, patterns: &[Pattern]) -> Result<(), FieldError> {
    for (index, pattern) in patterns.iter().enumerate() {
        let path = format!("{field}[{index}]");
        if pattern.source().contains('/') {
            let reason = Message::hinted(
                "contains `/`",
                "it matches file names, not paths, and is either a glob or `/^REGEX$/`",
            );
            return Err(FieldError::new(path, reason));
        }
        // Other tools search for `/REGEX/` within a name. With both anchors, the two readings agree.
        if !pattern.is_anchored() {
            return Err(FieldError::new(path, anchoring_advice(pattern.source())));
        }
        Pattern::parse(pattern.syntax(), Scope::FileName, pattern.source())
            .map_err(|error| FieldError::new(path, error))?;
    }
    Ok(())
}

/// Explains how to write a regular expression that lacks an anchor.
fn anchoring_advice(source: &str) -> Message {
    let after_start = source.strip_prefix('^');
    let rest = after_start.unwrap_or(source);
    let before_end = rest.strip_suffix('$').filter(|text| !text.ends_with('\\'));
    let core = before_end.unwrap_or(rest);
    if core.contains('|') {
        return Message::new(
            "must match the entire name, so each alternative needs `^` and `$`, as in `/^(a.*|.*b)$/`",
        );
    }
    let head = if after_start.is_some() { "" } else { ".*" };
    let tail = if before_end.is_some() { "" } else { ".*" };
    Message::hinted(
        "must begin with `^` and end with `$`",
        format!("write `/^{head}{core}{tail}$/` to match a part of the name, or `/^{core}$/` to match all of it"),
    )
}

/// A glob such as `*.csv`, or a regular expression of the form `/^REGEX$/` such as `/^[0-9]+[.]csv$/`. It must match
/// the entire file name. Case is ignored.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct FilePattern(#[schemars(extend("format" = "name-pattern"))] String);

pub(crate) fn serialize_patterns<S: Serializer>(patterns: &[Pattern], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(patterns.iter().map(|pattern| FilePattern(pattern.to_string())))
}

fn serialize_allowed<S: Serializer>(allowed: &AllowList<Pattern>, serializer: S) -> Result<S::Ok, S::Error> {
    match allowed {
        AllowList::Any => serializer.serialize_str(super::ANY),
        AllowList::Only(patterns) => serialize_patterns(patterns, serializer),
    }
}

fn deserialize_allowed<'de, D: Deserializer<'de>>(deserializer: D) -> Result<AllowList<Pattern>, D::Error> {
    match AllowList::deserialize(deserializer)? {
        AllowList::Any => Ok(AllowList::Any),
        AllowList::Only(patterns) => compile_patterns(patterns).map(AllowList::Only),
    }
}

pub(crate) fn deserialize_patterns<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Pattern>, D::Error> {
    compile_patterns(Vec::deserialize(deserializer)?)
}

fn compile_patterns<E: de::Error>(patterns: Vec<FilePattern>) -> Result<Vec<Pattern>, E> {
    let compile = |FilePattern(text)| {
        let (syntax, source) = Syntax::of_name_pattern(&text);
        Pattern::from_stored(syntax, Scope::FileName, source)
    };
    let patterns = patterns.into_iter().map(compile);
    patterns.collect::<Result<_, _>>().map_err(de::Error::custom)
}

/// A weekly time window.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Hours {
    /// The days on which the window starts. In Rust, bit 0 is Monday and bit 6 is Sunday.
    #[default(EVERY_DAY)]
    #[serde(serialize_with = "serialize_days", deserialize_with = "deserialize_days")]
    #[schemars(with = "Vec<Day>", length(min = 1, max = 7), extend("x-not-null" = true))]
    pub days: u8,
    /// Start of the window, from 00:00 to 23:59. In Rust, minutes after midnight.
    #[serde(
        rename = "from",
        serialize_with = "serialize_time",
        deserialize_with = "deserialize_time"
    )]
    #[schemars(with = "String")]
    pub from_minute: u16,
    /// Exclusive end of the window, from 00:01 to 24:00. If it is before the start, the window ends on the next day.
    #[default(MINUTES_PER_DAY)]
    #[serde(
        rename = "to",
        serialize_with = "serialize_time",
        deserialize_with = "deserialize_time"
    )]
    #[schemars(with = "String")]
    pub to_minute: u16,
    /// IANA time zone, such as `Europe/Berlin`.
    #[default("UTC")]
    #[schemars(extend("format" = "time-zone"))]
    pub time_zone: String,
}

const EVERY_DAY: u8 = 0x7f;

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Day {
    Mon,
    Tue,
    Wed,
    Thu,
    Fri,
    Sat,
    Sun,
}

fn serialize_days<S: Serializer>(days: &u8, serializer: S) -> Result<S::Ok, S::Error> {
    let week = [Day::Mon, Day::Tue, Day::Wed, Day::Thu, Day::Fri, Day::Sat, Day::Sun];
    serializer.collect_seq(week.into_iter().filter(|day| days >> *day as u8 & 1 == 1))
}

fn deserialize_days<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    let bits = Vec::<Day>::deserialize(deserializer)?
        .into_iter()
        .map(|day| 1 << day as u8);
    Ok(bits.fold(0, |days, day| days | day))
}

fn serialize_time<S: Serializer>(minutes: &u16, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{:02}:{:02}", minutes / 60, minutes % 60))
}

fn deserialize_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u16, D::Error> {
    let two_digits = |part: &str| {
        let valid = part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_digit());
        if valid { part.parse::<u16>().ok() } else { None }
    };
    String::deserialize(deserializer)?
        .split_once(':')
        .and_then(|(hour, minute)| Some(two_digits(hour)? * 60 + two_digits(minute).filter(|minute| *minute < 60)?))
        .filter(|minutes| *minutes <= MINUTES_PER_DAY)
        .ok_or_else(|| de::Error::custom("expected a time from 00:00 to 24:00"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn name_pattern_is_a_glob_or_a_regex_between_slashes() {
        // The last column is `None` for an invalid pattern, and otherwise whether it matches `12.CSV`.
        for (text, expected) in [
            ("*.csv", Some(true)),
            ("[0-9]+.csv", Some(false)),
            ("/^[0-9]{1,3}[.]csv$/", Some(true)),
            ("/^[0-9]+$/", Some(false)),
            ("/^(a.*|.*csv)$/", Some(true)),
            ("/^a.*$|^.*csv$/", Some(true)),
            ("/[.]csv$/", None),
            ("/^12/", None),
            ("/^a|csv$/", None),
            (r"/^12\$/", None),
            ("/*.csv/", None),
            ("/in/*.csv", None),
            ("/in/.*/", None),
            ("//", None),
            ("/", None),
        ] {
            let parsed = serde_json::from_value::<Restrictions>(json!({ "files_denied": [text] }));
            let valid = parsed.ok().filter(|restrictions| restrictions.validate().is_ok());
            let matches = valid.map(|restrictions| {
                assert_eq!(json!(restrictions)["files_denied"], json!([text]));
                restrictions.files_denied[0].matches(b"12.CSV")
            });
            assert_eq!(matches, expected, "{text}");
        }
    }

    #[test]
    fn advice_shows_the_anchored_form() {
        for (source, corrected) in [
            (r"\.exe$", r"`/^.*\.exe$/`"),
            ("^tmp", "`/^tmp.*$/`"),
            ("[0-9]+", "`/^[0-9]+$/`"),
        ] {
            assert!(anchoring_advice(source).to_string().contains(corrected), "{source}");
        }
    }
}
