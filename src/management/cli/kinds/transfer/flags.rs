//! The flags of `argosy transfer create` and `set` that name folders, and how `set` changes a transfer.

use argosy_model::catalog::{ANY, MailDestination, PartnerKey, Transfer, TransferDestination, TransferTrigger};
use clap::Args;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::parse::{self, NONE, ValueError};
use crate::resource::{Fields, ToPatch, put};

/// The help headings, each with its flags.
pub const HEADINGS: &[(&str, &str)] = &[
    ("Source", "from recursive include exclude regex"),
    (
        "Destinations",
        "to name-template flatten overwrite preserve-time write-marker marker-content temporary-name verify in-doubt",
    ),
    ("Afterwards", "after archive rename error-folder after-script"),
    ("Trigger", "interval cron time-zone holidays manual"),
];

fn no_destination() -> CliError {
    CliError::usage("the transfer has no destination to which these options could apply").with_hint("pass --to")
}

/// Flags of `argosy transfer create` (`REQUIRED`) and `set`.
#[derive(Debug, Args)]
pub struct TransferArgs<const REQUIRED: bool> {
    /// The folder to take files from
    #[arg(long = "from", value_name = "STORAGE:PATH", value_parser = parse_folder, required = REQUIRED)]
    source: Option<Value>,
    /// A folder to deliver to, `as2:PARTNER`, `partner-group:GROUP`, `mailto:ADDRESS,ADDRESS`, or the partner that each file
    /// names, as in `partner-by:name={GROUP}` or `partner-by:edi,xml=Buyer/ID,json=buyer.id`; can be repeated. The options
    /// below apply to every destination, and one that stays keeps its other options; use `argosy apply` for different options
    /// or filters, and for steps
    #[arg(long = "to", value_name = "STORAGE:PATH", value_parser = parse_destination, required_unless_present_any = REQUIRED.then_some("spec.mode"))]
    destinations: Vec<Value>,
    /// The name of a delivered file, such as `{stem}-{date:%Y%m%d}{ext}`; `{name}`, `{date-1d}`, `{mtime}`,
    /// `{seq:6}`, `{uuid}`, `{sender}` and the groups of --regex also work, and `none` keeps the name
    #[arg(long, value_name = "TEMPLATE")]
    name_template: Option<String>,
    /// Do not recreate the subfolders of the source
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    flatten: Option<bool>,
    /// What to do if a file of that name exists; `fail` for a new destination
    #[arg(long, value_name = "RULE", value_parser = ["fail", "replace", "skip", "rename"])]
    overwrite: Option<String>,
    /// Give a delivered file the modification time of its source
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    preserve_time: Option<bool>,
    /// A file to write after each delivered one, such as `{name}.done`; after each batch, such as `READY`; or `none`
    #[arg(long, value_name = "TEMPLATE")]
    write_marker: Option<String>,
    /// What that file contains; `empty` for a new destination
    #[arg(long, value_name = "CONTENT", value_parser = ["empty", "sha256"])]
    marker_content: Option<String>,
    /// The name of an incomplete file on a remote server, such as `{id}.part`, or `none`
    #[arg(long, value_name = "NAME")]
    temporary_name: Option<String>,
    /// How a copy is checked; `size` for a new destination
    #[arg(long, value_name = "METHOD", value_parser = ["size", "hash", "none"])]
    verify: Option<String>,
    /// What to do if it is unknown whether a file was delivered; `hold` for a new destination
    #[arg(long, value_name = "RULE", value_parser = ["hold", "resend", "assume-delivered"])]
    in_doubt: Option<String>,
    /// What happens to a source file once every destination has it; a new transfer keeps and remembers it. To move files, use
    /// `archive`, which keeps them in the archive so that they can be sent again
    #[arg(long, value_name = "ACTION", value_parser = ["keep", "delete", "archive", "rename"])]
    after: Option<String>,
    /// Move source files to this folder afterwards, where they stay, or `default` for the hidden one; implies `--after archive`
    #[arg(long, value_name = "STORAGE:PATH", value_parser = parse_archive)]
    archive: Option<Value>,
    /// Rename source files in their folder afterwards, such as `{name}.sent`; implies `--after rename`
    #[arg(long, value_name = "TEMPLATE", conflicts_with = "archive")]
    rename: Option<String>,
    /// Move files that have failed to this folder, or `none` to leave them in the source
    #[arg(long, value_name = "STORAGE:PATH", value_parser = parse_optional_folder)]
    error_folder: Option<Value>,
}

impl<const REQUIRED: bool> ToPatch for TransferArgs<REQUIRED> {
    const REPLACES: &'static [&'static str] = &["source.storage", "source.path"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut options = Fields::new();
        let name = self.name_template.map(|name| (name != NONE).then_some(name));
        put(&mut options, field!(TransferDestination, name), name);
        put(&mut options, field!(TransferDestination, flatten), self.flatten);

        let marker = self.write_marker.map(|name| (name != NONE).then_some(name));
        let content = marker.as_ref().filter(|marker| marker.is_none()).map(|_| "empty");
        put(
            &mut options,
            field!(TransferDestination, marker_content),
            self.marker_content.as_deref().or(content),
        );
        put(&mut options, field!(TransferDestination, marker), marker);

        put(
            &mut options,
            field!(TransferDestination, preserve_time),
            self.preserve_time,
        );
        put(&mut options, field!(TransferDestination, overwrite), self.overwrite);
        put(
            &mut options,
            field!(TransferDestination, temporary_name),
            self.temporary_name,
        );
        put(&mut options, field!(TransferDestination, verify), self.verify);
        put(&mut options, field!(TransferDestination, in_doubt), self.in_doubt);

        let folders = self.destinations.iter().filter_map(Value::as_object);
        let destinations = folders.map(|folder| Fields::from_iter(folder.clone().into_iter().chain(options.clone())));
        let destinations = match (self.destinations.is_empty(), options.is_empty()) {
            (false, _) => Some(Value::from_iter(destinations)),
            (true, true) => None,
            (true, false) if REQUIRED => return Err(no_destination()),
            // `update` applies an object to every destination.
            (true, false) => Some(options.clone().into()),
        };

        let mut fields = Fields::new();
        put(&mut fields, field!(Transfer, source), self.source);
        put(&mut fields, field!(Transfer, destinations), destinations);

        let implied = (self.archive.as_ref().map(|_| "archive")).or(self.rename.as_ref().map(|_| "rename"));
        let after = self.after.as_deref().or(implied);
        put(&mut fields, field!(Transfer, after), after);
        for (field, value) in [("archive", self.archive), ("rename", self.rename.map(Value::from))] {
            let removed = after.filter(|after| *after != field).map(|_| Value::Null);
            put(&mut fields, field, value.or(removed));
        }

        put(&mut fields, field!(Transfer, error_folder), self.error_folder);
        Ok(fields)
    }
}

/// Applies the `fields` of `set` to `spec`, keeping the options of the destinations that stay.
pub fn update(spec: &mut Value, fields: Fields) -> Result<(), CliError> {
    let mut patch = Value::from(fields);
    let current = spec[field!(Transfer, destinations)]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let with = |mut destination: Value, options: &Value| {
        merge(&mut destination, options);
        destination
    };

    let destinations = match &patch[field!(Transfer, destinations)] {
        Value::Null => current,
        Value::Array(folders) => {
            let is_replacement = current.len() == 1 && folders.len() == 1;
            let keep_options = |folder: &Value| {
                let stays = |old: &&Value| {
                    let has_same_recipients = old[field!(TransferDestination, mail)][field!(MailDestination, to)]
                        == folder[field!(TransferDestination, mail)][field!(MailDestination, to)];
                    let mut fields = PLACE_FIELDS.iter().chain([&field!(TransferDestination, path)]);
                    has_same_recipients && fields.all(|field| old[field] == folder[field])
                };
                let old = current.iter().find(|old| is_replacement || stays(old));
                // Without `any`, a new destination would count as an edit that drops the filter of a removed one.
                let new = || json!({ (field!(TransferDestination, include)): ANY });
                let mut old = old.cloned().unwrap_or_else(new);
                if let Value::Object(old) = &mut old {
                    old.retain(|field, _| !PLACE_FIELDS.contains(&field.as_str()));
                    if folder[field!(TransferDestination, mail)].is_null() {
                        old.remove(field!(TransferDestination, mail));
                    }
                }
                with(old, folder)
            };
            folders.iter().map(keep_options).collect()
        }
        _ if current.is_empty() => return Err(no_destination()),
        options => current.into_iter().map(|old| with(old, options)).collect(),
    };
    patch[field!(Transfer, destinations)] = destinations.into();

    // `--cron` and `--manual true` replace each other, and the interval.
    if patch[field!(Transfer, trigger)][field!(TransferTrigger, cron)].is_string() {
        spec[field!(Transfer, trigger)][field!(TransferTrigger, manual)] = false.into();
        spec[field!(Transfer, trigger)][field!(TransferTrigger, interval)] = Value::Null;
    } else if patch[field!(Transfer, trigger)][field!(TransferTrigger, manual)] == true {
        spec[field!(Transfer, trigger)][field!(TransferTrigger, cron)] = Value::Null;
        spec[field!(Transfer, trigger)][field!(TransferTrigger, interval)] = Value::Null;
    }

    merge(spec, &patch);
    Ok(())
}

/// Unlike a merge patch, this keeps nulls, which remove a secret.
fn merge(target: &mut Value, patch: &Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(fields)) => {
            for (name, value) in fields {
                merge(target.entry(name.as_str()).or_insert(Value::Null), value);
            }
        }
        (target, patch) => *target = patch.clone(),
    }
}

fn parse_folder(text: &str) -> Result<Value, ValueError> {
    let expected = ValueError::Expected("the form STORAGE:PATH, such as files:/inbox");
    let (storage, path) = text.split_once(':').ok_or(expected)?;
    Ok(json!({ "storage": parse::name(storage)?, "path": parse::virtual_path(path)? }))
}

/// The fields that say where a destination is, besides its folder and the recipients of mail.
const PLACE_FIELDS: [&str; 4] = [
    field!(TransferDestination, storage),
    field!(TransferDestination, as2_partner),
    field!(TransferDestination, partner_key),
    field!(TransferDestination, partner_group),
];

fn parse_destination(text: &str) -> Result<Value, ValueError> {
    let after = |prefix| text.strip_prefix(prefix).filter(|rest| !rest.starts_with('/'));
    if let Some(group) = after(TransferDestination::GROUP_PREFIX) {
        return Ok(json!({ "partner_group": parse::name(group)?, "path": "/" }));
    } else if let Some(addresses) = after(MailDestination::PREFIX) {
        let to = Vec::from_iter(addresses.split(',').map(str::trim));
        return Ok(json!({ "mail": { "to": to }, "path": "/" }));
    } else if let Some(key) = after(PartnerKey::PREFIX) {
        let expected = ValueError::Expected("partner-by: with name=TEMPLATE, or any of edi, xml=PATH and json=PATH");
        return Ok(json!({ "partner_key": PartnerKey::parse(key).ok_or(expected)?, "path": "/" }));
    }

    // The name of a partner has no slash, so a storage can be named `as2`.
    match text.strip_prefix("as2:").filter(|partner| !partner.starts_with('/')) {
        Some(partner) if partner.contains('/') => Err(ValueError::Expected("the form as2:PARTNER, without a folder")),
        Some(partner) => Ok(json!({ "as2_partner": parse::name(partner)?, "path": "/" })),
        None => parse_optional_folder(text),
    }
}

fn parse_archive(text: &str) -> Result<Value, ValueError> {
    if text == "default" {
        Ok(Value::Null)
    } else {
        parse_folder(text)
    }
}

fn parse_optional_folder(text: &str) -> Result<Value, ValueError> {
    if text == NONE {
        Ok(Value::Null)
    } else {
        parse_folder(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_keeps_what_a_later_release_has_added() {
        let destination = json!({ "storage": "a", "path": "/", "verify": "later", "later": 1 });
        let mut spec = json!({ "destinations": [destination], "steps": [{ "type": "later" }], "later": 2 });
        let mut expected = spec.clone();
        expected["destinations"][0]["path"] = "/new".into();
        let mut fields = Fields::new();
        put(
            &mut fields,
            "destinations",
            Some(vec![parse_destination("a:/new").unwrap()]),
        );
        update(&mut spec, fields).unwrap();
        assert_eq!(spec, expected);
    }
}
