//! The flag `--contact`.

use argosy_model::catalog::{Contact, Partner};
use argosy_util::text::is_email;
use clap::Args;
use serde_json::json;

use crate::error::CliError;
use crate::parse::ValueError;
use crate::resource::{Fields, ToPatch, put};

/// The contacts of `argosy partner create` and `set`.
#[derive(Debug, Args)]
pub struct ContactArgs {
    /// A contact, such as `Ann <ann@acme.example>,business,notify`; the purpose is technical (default), business or
    /// security, and `notify` mails them about problems; can be repeated
    #[arg(long = "contact", value_name = "CONTACT", value_parser = parse)]
    entries: Vec<Entry>,
}

/// A contact, or the value `none`.
#[derive(Debug, Clone)]
struct Entry(Option<Contact>);

impl ContactArgs {
    /// Returns the contacts that were given.
    pub fn into_contacts(self) -> Vec<Contact> {
        self.entries.into_iter().filter_map(|entry| entry.0).collect()
    }
}

impl ToPatch for ContactArgs {
    const REPLACES: &'static [&'static str] = &["contacts"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        if !self.entries.is_empty() {
            put(
                &mut fields,
                field!(Partner, contacts),
                Some(json!(self.into_contacts())),
            );
        }
        Ok(fields)
    }
}

fn parse(text: &str) -> Result<Entry, ValueError> {
    let invalid = || ValueError::Expected("the form `[NAME <]ADDRESS[>][,technical|business|security][,notify]`");
    if text == "none" {
        return Ok(Entry(None));
    }

    let mut contact = Contact::default();
    let (address, options) = match text.rsplit_once('<') {
        Some((name, rest)) => {
            contact.name = name.trim().trim_matches('"').to_owned();
            rest.split_once('>').ok_or_else(invalid)?
        }
        None => text.split_once(',').unwrap_or((text, "")),
    };

    contact.email = address.trim().to_owned();
    if !is_email(&contact.email) || contact.name.contains('<') {
        return Err(invalid());
    }

    for option in options.split(',').map(str::trim) {
        match option {
            "" => {}
            "notify" => contact.notify = true,
            purpose => contact.purpose = serde_json::from_value(json!(purpose)).map_err(|_| invalid())?,
        }
    }

    Ok(Entry(Some(contact)))
}

/// Formats a contact as `--contact` takes it.
pub fn describe(contact: &Contact) -> String {
    let purpose = crate::output::format_scalar(&json!(contact.purpose));
    let notify = if contact.notify { ", notify" } else { "" };
    let text = format!("{} <{}>, {purpose}{notify}", contact.name, contact.email);
    text.trim_start().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contacts_are_parsed_as_they_are_shown() {
        for (text, shown) in [
            ("a@acme.example", "<a@acme.example>, technical"),
            ("a@acme.example,notify,security", "<a@acme.example>, security, notify"),
            (
                "\"Lee, Ann\" <a@acme.example>,business",
                "Lee, Ann <a@acme.example>, business",
            ),
        ] {
            let contact = parse(text).unwrap().0.unwrap();
            assert_eq!(describe(&contact), shown);
            assert_eq!(parse(shown).unwrap().0, Some(contact));
        }
        for text in [
            "Ann",
            "Ann <a@acme.example",
            "a@acme.example,sales",
            "A <a@acme.example>, B <b@acme.example>",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
