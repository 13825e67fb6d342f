//! Shows and reads times in the zone of the cluster, in which the API also counts days. `console.js` does the same.

use argosy_model::clock::UnixMillis;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::prelude::*;

/// Parses a date, or a date and a time, without an offset.
pub fn parse(zone: &TimeZone, text: &str) -> Result<Timestamp> {
    let local: DateTime = text.parse().map_err(Error::invalid)?;
    zone.to_timestamp(local).map_err(Error::invalid)
}

impl Context {
    /// Returns the name of the zone, such as `Europe/Berlin`.
    pub fn zone_name(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// Formats an RFC 3339 timestamp. Other text is kept.
    pub fn local_time(&self, text: &str) -> String {
        match text.parse::<Timestamp>() {
            Ok(time) => time
                .to_zoned_datetime(self.zone.clone())
                .strftime("%F %T %Z")
                .to_string(),
            Err(_) => text.to_owned(),
        }
    }

    /// Returns the value of a control for a date and a time.
    pub fn time_input(&self, time: UnixMillis) -> String {
        self.zone.to_datetime(time.to_timestamp()).strftime("%FT%R").to_string()
    }

    /// Reads such a control from the form, unless it is empty.
    pub fn submitted_time(&self, name: &str) -> Result<Option<UnixMillis>> {
        let time = self.form.trimmed(name).map(|text| parse(&self.zone, &text));
        Ok(time.transpose()?.map(|time| UnixMillis(time.as_millisecond())))
    }
}
