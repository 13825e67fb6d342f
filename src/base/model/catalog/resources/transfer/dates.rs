//! The dates in the folders and globs of a transfer.

use argosy_util::error::Message;
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

use super::Transfer;
use crate::catalog::folders::check_not_reserved;
use crate::catalog::pattern::{Scope, Syntax};
use crate::catalog::{FieldError, NameTemplate, Pattern, View};
use crate::clock::UnixMillis;
use crate::path::VirtualPath;

/// Placeholders that a user may expect to work in a folder or a glob.
const NAME_PLACEHOLDERS: [&str; 7] = ["{name}", "{stem}", "{ext}", "{mtime", "{seq", "{uuid}", "{sender}"];

/// How the placeholders of other products start. They would be taken literally.
const FOREIGN_PLACEHOLDERS: [&str; 4] = ["${", "{{.", "{yyyy", "[yyyy]"];

fn expand(field: &str, text: &str, time: &ZonedDateTime) -> Result<String, FieldError> {
    if NAME_PLACEHOLDERS.iter().any(|placeholder| text.contains(placeholder)) {
        let reason = Message::hinted(
            "can contain only dates, such as `{date:%Y%m%d}`",
            "other placeholders work in the `name` of a destination",
        );
        return Err(FieldError::new(field, reason));
    }
    if let Some(foreign) = FOREIGN_PLACEHOLDERS.iter().find(|foreign| text.contains(**foreign)) {
        let reason = Message::hinted(
            format!("has `{foreign}`, which starts no placeholder"),
            "write a date such as `{date:%Y%m%d}`",
        );
        return Err(FieldError::new(field, reason));
    }
    NameTemplate::expand_dates(text, time).map_err(|error| FieldError::new(field, error))
}

/// Replaces the dates in the folder `path`, which is the value of `field`.
pub fn expand_folder(field: &str, path: &VirtualPath, time: &ZonedDateTime) -> Result<VirtualPath, FieldError> {
    check_not_reserved(field, path)?;
    let Ok(text) = str::from_utf8(path.as_bytes()) else {
        return Ok(path.clone());
    };
    let expanded = expand(field, text, time)?;
    if expanded
        .split('/')
        .any(|name| name.starts_with("..") && name.trim_matches(['.', ' ']).is_empty())
    {
        return Err(FieldError::new(field, "has a date that would be written as `..`"));
    }
    let path = VirtualPath::parse(expanded.as_bytes()).map_err(|error| FieldError::new(field, error))?;
    check_not_reserved(field, &path)?;
    Ok(path)
}

/// Returns the folder `path` at two times that differ in every field, or `None` if it has no date.
pub(crate) fn sample_folders(path: &VirtualPath) -> Option<[VirtualPath; 2]> {
    memchr::memmem::find(path.as_bytes(), b"{date")?;

    let at = |seconds| {
        let time = jiff::Timestamp::from_second(seconds)
            .ok()?
            .to_zoned_datetime(TimeZone::UTC);
        expand_folder("path", path, &time).ok()
    };
    // 11 November 1998 at 10:10:10, and 16 March 2013 at 21:21:21.
    Some([at(910_779_010)?, at(1_363_468_881)?])
}

pub(crate) fn expand_globs(field: &str, patterns: &mut [Pattern], time: &ZonedDateTime) -> Result<(), FieldError> {
    for pattern in patterns.iter_mut().filter(|pattern| pattern.syntax() == Syntax::Glob) {
        let glob = expand(field, pattern.source(), time)?;
        // Braces with a single alternative are a misspelled placeholder.
        let mut groups = glob.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        if let Some(group) = groups.find(|group| !group.contains([',', ']', '\\'])) {
            let reason = format!("has `{{{group}}}`, which is neither a date such as `{{date-1d:%Y%m%d}}` nor a list");
            return Err(FieldError::new(field, reason));
        }
        if glob != pattern.source() {
            *pattern =
                Pattern::parse(Syntax::Glob, Scope::FileName, &glob).map_err(|error| FieldError::new(field, error))?;
        }
    }
    Ok(())
}

impl Transfer {
    /// Returns the transfer with the time zone of the settings, unless it has its own.
    #[must_use]
    pub fn with_time_zone(&self, view: &View) -> Self {
        let mut transfer = self.clone();
        transfer.time_zone.get_or_insert_with(|| view.settings().time_zone);
        transfer
    }

    /// Returns the name of the time zone. Call [`with_time_zone`](Self::with_time_zone) first; otherwise the default is UTC.
    pub fn time_zone(&self) -> &str {
        self.time_zone.as_deref().unwrap_or("UTC")
    }

    /// Returns `time` in the transfer's time zone.
    ///
    /// # Errors
    /// Fails if this node does not know the zone.
    pub fn local_time(&self, time: UnixMillis) -> Result<ZonedDateTime, FieldError> {
        let zone = TimeZone::get(self.time_zone()).map_err(|_| FieldError::new("time_zone", "is unknown"))?;
        Ok(time.to_timestamp().to_zoned_datetime(zone))
    }

    /// Returns the transfer with the dates in its source folder and its globs replaced by their values at `time`.
    ///
    /// # Errors
    /// Fails if a date is invalid, which validation prevents.
    pub fn at(&self, time: UnixMillis) -> Result<Self, FieldError> {
        let mut transfer = self.clone();
        let time = &self.local_time(time)?;
        transfer.source.path = expand_folder("source.path", &self.source.path, time)?;
        expand_globs("source.include", &mut transfer.source.include, time)?;
        expand_globs("source.exclude", &mut transfer.source.exclude, time)?;
        expand_globs("batch.names", &mut transfer.batch.names, time)?;
        for (index, destination) in transfer.destinations.iter_mut().enumerate() {
            expand_globs(
                &format!("destinations[{index}].include"),
                &mut destination.include,
                time,
            )?;
            expand_globs(
                &format!("destinations[{index}].exclude"),
                &mut destination.exclude,
                time,
            )?;
        }
        Ok(transfer)
    }

    pub(super) fn validate_dates(&self) -> Result<(), FieldError> {
        // Noon UTC on 1 January 2000, and 61 seconds later.
        let time = UnixMillis(946_728_000_000);
        let later = UnixMillis(946_728_061_000);
        if self.at(time)? != self.at(later)? {
            let reason = Message::hinted(
                "selects files by the minute or the second",
                "use dates that last for at least an hour",
            );
            return Err(FieldError::new("source", reason));
        }

        let destinations = self.destinations.iter().enumerate();
        let folders =
            destinations.map(|(index, destination)| (format!("destinations[{index}].path"), &destination.path));
        let archive = self
            .archive
            .iter()
            .map(|archive| ("archive.path".to_owned(), &archive.path));
        let errors = self
            .error_folder
            .iter()
            .map(|folder| ("error_folder.path".to_owned(), &folder.path));
        for (field, path) in folders.chain(archive).chain(errors) {
            expand_folder(&field, path, &ZonedDateTime::UNIX_EPOCH)?;
        }

        Ok(())
    }
}
