//! Collects the partners that imported accounts belong to.

use std::collections::BTreeMap;

use argosy_admin::dto;
use argosy_api::field;
use argosy_model::catalog::{Account as AccountSpec, Contact, Kind, Partner};
use argosy_model::ids::{Name, skeleton};
use argosy_util::error::Message;
use serde_json::{Value, json};

use super::model::{Account, Effect, printable};

/// What the source says about the partner of one account. Without a name, it has none.
#[derive(Default, PartialEq, Eq)]
pub struct PartnerDetails {
    pub name: String,
    pub company: String,
    /// Separated by commas, semicolons or line breaks.
    pub identifiers: String,
    /// Separated in the same way.
    pub groups: String,
    pub notes: String,
    pub contact: Contact,
}

impl Account {
    /// Gives the account a partner of the same name, with its address as the contact, unless it has one.
    pub fn use_own_partner(&mut self) {
        if !self.partner.name.is_empty() {
            return;
        }
        self.partner.name.clone_from(&self.name);
        if self.partner.contact.email.is_empty() {
            self.partner.contact.email.clone_from(&self.email);
        }
    }
}

/// The name and the spec of each partner, by the [`skeleton`] of its name.
#[derive(Default)]
pub struct Partners(BTreeMap<String, (Name, Value)>);

impl Partners {
    /// Adds the partner of `account`, and names it in `account_spec`. An invalid detail is reported and left out.
    ///
    /// # Errors
    /// Says why the account cannot belong to that partner.
    pub fn add(&mut self, account: &mut Account, account_spec: &mut Value) -> Result<(), Message> {
        let details = std::mem::take(&mut account.partner);
        if details.name.is_empty() {
            if details != PartnerDetails::default() {
                let advice = "is empty, so the company, identifiers, partner groups, contact and notes are left out; name one, or use --partners";
                account.report(Effect::Skipped, "partner", advice);
            }
            return Ok(());
        }

        let name =
            Name::parse(&details.name).map_err(|error| Message::new(format!("its partner is invalid: {error}")))?;
        let tenant = account_spec[field!(AccountSpec, tenant)].clone();
        let mut new = json!({ field!(Partner, needs_route): true });
        if !tenant.is_null() {
            new[field!(Partner, tenant)] = tenant.clone();
        }

        let (known, spec) = self.0.entry(skeleton(name.as_str())).or_insert((name.clone(), new));
        if *known != name {
            return Err(Message::new(format!("the name of its partner looks like `{known}`")));
        }
        if spec[field!(Partner, tenant)] != tenant {
            return Err(Message::new(format!(
                "an earlier account of partner `{name}` has another tenant"
            )));
        }

        account_spec[field!(AccountSpec, partner)] = json!(name);
        for (field, text) in [
            (field!(Partner, company), details.company),
            (field!(Partner, notes), details.notes),
        ] {
            if text.is_empty() {
                continue;
            }
            let text = json!(printable(&text));
            if spec[field].is_null() {
                set(spec, field, text, account);
            } else if spec[field] != text {
                account.report(
                    Effect::Skipped,
                    field,
                    "an earlier row of the partner has another value",
                );
            }
        }

        for (field, list) in [
            (field!(Partner, identifiers), &details.identifiers),
            (field!(Partner, partner_groups), &details.groups),
        ] {
            for item in list
                .split([',', ';', '\n'])
                .map(str::trim)
                .filter(|item| !item.is_empty())
            {
                let mut items = spec[field].as_array().cloned().unwrap_or_default();
                if !items.contains(&json!(item)) {
                    items.push(json!(item));
                    set(spec, field, Value::Array(items), account);
                }
            }
        }

        let field = field!(Partner, contacts);
        let mut contacts = spec[field].as_array().cloned().unwrap_or_default();
        let contact = json!(details.contact);
        let email = field!(Contact, email);
        if details.contact != Contact::default() && contacts.iter().all(|known| known[email] != contact[email]) {
            contacts.push(contact);
            set(spec, field, Value::Array(contacts), account);
        }

        Ok(())
    }

    /// Returns the objects for `argosy apply`.
    pub fn into_objects(self) -> Vec<Value> {
        let object =
            |(name, spec): (Name, Value)| json!({ "kind": Kind::Partner.as_str(), "name": name, "spec": spec });
        self.0.into_values().map(object).collect()
    }
}

/// Sets a field of a partner's `spec`, or reports for `account` why the value is invalid.
fn set(spec: &mut Value, field: &str, value: Value, account: &mut Account) {
    match dto::check_input(Kind::Partner, json!({ field: value })) {
        Ok(()) => spec[field] = value,
        Err(problem) => account.report(Effect::Skipped, field, &problem.detail),
    }
}
