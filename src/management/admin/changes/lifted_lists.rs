//! An empty or omitted list never widens access or an audience, whether it results from an edit, a merge or a
//! replacement. Only the word `any` in the request lifts the restriction of a stored list. A list with `x-explicit` needs that
//! word in a new object too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use argosy_api::Problem;
use argosy_model::catalog::{ANY, ObjectKey, Spec, View};
use argosy_model::schema::{accepts_any, is_allow_list, is_filter_list, nested_fields, properties, variant};
use argosy_util::error::Message;
use serde_json::value::Index;
use serde_json::{Value, json};

use crate::dto;

/// Compares the stored object `key` with its replacement `new`. `input` is the spec at `path` in the request.
///
/// # Errors
/// Names the first list that allows more only because it is empty or omitted.
pub(super) fn check(view: &View, key: &ObjectKey, input: &Value, new: &Spec, path: &str) -> Result<(), Problem> {
    let stored = view.object(key).map(|stored| dto::spec_to_json(&stored.spec));
    if stored.is_none() && !matches!(new, Spec::IdentityProvider(_) | Spec::Transfer(_)) {
        return Ok(());
    }

    let field = Field {
        schema: key.kind.schema(),
        stored: &stored.unwrap_or_default(),
        new: &dto::spec_to_json(new),
        input,
    };
    field.check(path)?;
    field.check_explicit(path)
}

/// Adds the lists that [`check`] may require to the export of a spec, so that it can replace a more restricted object.
///
/// `stored` is the spec in response form.
pub(crate) fn write_out(schema: &Value, stored: &Value, exported: &mut Value) {
    match exported {
        Value::Array(entries) => {
            for (index, entry) in entries.iter_mut().enumerate() {
                write_out(&schema["items"], &stored[index], entry);
            }
        }
        Value::Object(members) => {
            for (name, field) in properties(variant(schema, stored)) {
                let value = &stored[name];
                if is_unrestricted(field, value) {
                    members.insert(name.clone(), ANY.into());
                } else if let Some(member) = members.get_mut(name) {
                    write_out(field, value, member);
                } else if value.is_array() && field["x-not-null"] == true {
                    members.insert(name.clone(), value.clone());
                } else if value.is_object() {
                    let mut member = json!({});
                    write_out(field, value, &mut member);
                    if member != json!({}) {
                        members.insert(name.clone(), member);
                    }
                }
            }
        }
        _ => {}
    }
}

/// Returns whether `value`, in response form, is a list that stands for everything.
fn is_unrestricted(schema: &Value, value: &Value) -> bool {
    (is_allow_list(schema) && *value == ANY) || (is_filter_list(schema) && *value == json!([]))
}

/// The versions of one field. An absent one is null.
struct Field<'a> {
    schema: &'a Value,
    stored: &'a Value,
    new: &'a Value,
    input: &'a Value,
}

impl Field<'_> {
    fn check(&self, path: &str) -> Result<(), Problem> {
        if self.stored == self.new {
            return Ok(());
        }

        match (self.stored, self.new) {
            (Value::Object(_), Value::Object(_)) => self.check_members(path),
            (Value::Array(_), _) if accepts_any(self.schema) => self.check_lifted(path),
            (Value::Array(stored), Value::Array(new)) => {
                self.check_default(stored, new, path)?;
                self.check_entries(stored, new, path)
            }
            _ => Ok(()),
        }
    }

    fn check_members(&self, path: &str) -> Result<(), Problem> {
        for (name, schema) in properties(variant(self.schema, self.new)) {
            self.part(schema, name).check(&dto::join(path, name))?;
        }
        Ok(())
    }

    /// Refuses a list with `x-explicit` that is newly without a restriction only because it is left out.
    fn check_explicit(&self, path: &str) -> Result<(), Problem> {
        match self.new {
            _ if self.stored == self.new => {}
            Value::Object(_) => {
                for (name, schema) in properties(variant(self.schema, self.new)) {
                    self.part(schema, name).check_explicit(&dto::join(path, name))?;
                }
            }
            Value::Array(entries) => {
                for index in 0..entries.len() {
                    let entry = self.part(&self.schema["items"], index);
                    entry.check_explicit(&format!("{path}[{index}]"))?;
                }
            }
            _ if self.schema["x-explicit"] == true && *self.new == ANY && *self.input != ANY => {
                let reason = Message::hinted("is required", "list who is accepted, or write `any` to accept everyone");
                return Err(Problem::invalid(path, reason));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the member or entry `index`, which has `schema`.
    fn part<'a>(&'a self, schema: &'a Value, index: impl Index + Copy) -> Field<'a> {
        Field {
            schema,
            stored: &self.stored[index],
            new: &self.new[index],
            input: &self.input[index],
        }
    }

    /// Refuses a list that stops restricting, unless the request says `any`.
    fn check_lifted(&self, path: &str) -> Result<(), Problem> {
        let is_lifted = is_unrestricted(self.schema, self.new) && !is_unrestricted(self.schema, self.stored);
        if !is_lifted || *self.input == ANY {
            return Ok(());
        }

        let reason = Message::hinted(
            "would be left out or empty, which would lift its restriction",
            "keep the list, or write `any` for no restriction",
        );
        Err(Problem::invalid(path, reason))
    }

    /// Refuses the omission of a list such as `principals`, whose default would add entries.
    fn check_default(&self, stored: &[Value], new: &[Value], path: &str) -> Result<(), Problem> {
        let is_omitted = self.schema["x-not-null"] == true && self.input.is_null();
        if !is_omitted || new.iter().all(|entry| stored.contains(entry)) {
            return Ok(());
        }

        let reason = Message::hinted(
            "is left out, and its default would allow more",
            format!("keep the list, or write the default, `{}`", self.new),
        );
        Err(Problem::invalid(path, reason))
    }

    /// Checks the lists within entries such as destinations. An entry that is added or removed lifts nothing.
    fn check_entries(&self, stored: &[Value], new: &[Value], path: &str) -> Result<(), Problem> {
        let schema = &self.schema["items"];
        if !nested_fields(schema).iter().any(|(_, field)| accepts_any(field)) {
            return Ok(());
        }

        for (new_index, stored_index) in pair_entries(schema, stored, new) {
            let entry = Field {
                schema,
                stored: &stored[stored_index],
                new: &new[new_index],
                input: &self.input[new_index],
            };
            entry.check(&format!("{path}[{new_index}]"))?;
        }
        Ok(())
    }
}

/// Maps the index of each new entry to that of the stored entry that it replaces.
///
/// Entries have no identity and can move, so the most similar ones are paired first.
fn pair_entries(schema: &Value, stored: &[Value], new: &[Value]) -> BTreeMap<usize, usize> {
    let mut candidates = Vec::new();
    for (new_index, after) in new.iter().enumerate() {
        let fields = variant(schema, after);
        for (stored_index, before) in stored.iter().enumerate() {
            let others = properties(fields).filter(|(_, field)| !accepts_any(field));
            let equal_fields = others.filter(|(name, _)| before[*name] == after[*name]).count();
            let similarity = if before == after { usize::MAX } else { equal_fields };
            candidates.push((Reverse(similarity), new_index, stored_index));
        }
    }
    candidates.sort_unstable();

    let mut pairs = BTreeMap::new();
    let mut taken = BTreeSet::new();
    for (_, new_index, stored_index) in candidates {
        if !pairs.contains_key(&new_index) && taken.insert(stored_index) {
            pairs.insert(new_index, stored_index);
        }
    }
    pairs
}
