//! The `list`, `add` and `remove` commands of a list inside an object, such as the keys of an account.

use argosy_model::catalog::Kind;
use serde_json::{Value, json};

use super::edit::Target;
use super::{NameArg, label, read};
use crate::Context;
use crate::error::CliError;
use crate::output::{self, Column};

/// A list in the spec of an object.
pub struct NestedList<'a> {
    context: &'a Context,
    kind: Kind,
    /// The name of an entry and of the command. The field is its plural.
    noun: &'static str,
}

impl<'a> NestedList<'a> {
    /// Selects the list that `argosy KIND NOUN` manages.
    pub fn new(context: &'a Context, kind: Kind, noun: &'static str) -> Self {
        Self { context, kind, noun }
    }

    fn field(&self) -> String {
        format!("{}s", self.noun)
    }

    /// Prints the entries.
    pub async fn list(&self, target: &NameArg, columns: &[Column]) -> Result<(), CliError> {
        self.list_rows(target, columns, &|spec| items(&spec[self.field()]).to_vec())
            .await
    }

    /// Prints the `rows` of the spec, for a list that also has entries in other fields.
    pub async fn list_rows(
        &self,
        target: &NameArg,
        columns: &[Column],
        rows: &dyn Fn(&Value) -> Vec<Value>,
    ) -> Result<(), CliError> {
        let rows = rows(&read::get(self.context, self.kind, &target.name).await?.spec);
        output::print_rows(self.context.format, columns, &rows, &json!(rows))
    }

    /// Appends `new`, unless `conflict` returns an error for an existing entry.
    pub async fn add(
        &self,
        target: &Target,
        new: &[Value],
        conflict: &dyn Fn(&Value) -> Option<CliError>,
    ) -> Result<(), CliError> {
        let outcome = match new.len() {
            1 => format!("{} added", self.noun),
            count => format!("{count} {} added", self.field()),
        };
        let append = |entries: &mut Vec<Value>| {
            entries.iter().find_map(conflict).map_or(Ok(()), Err)?;
            entries.extend_from_slice(new);
            Ok(())
        };
        self.edit(target, &outcome, &append).await
    }

    /// Removes the entries that `matches` selects and `description` names. Fails if there are none.
    pub async fn remove(
        &self,
        target: &Target,
        description: &str,
        matches: &dyn Fn(&Value) -> bool,
    ) -> Result<(), CliError> {
        let remove = |entries: &mut Vec<Value>| match entries.extract_if(.., |entry| matches(entry)).count() {
            0 => Err(self.missing(target, description)),
            _ => Ok(()),
        };
        self.edit(target, &format!("{} removed", self.noun), &remove).await
    }

    /// Applies `change` to the entries, and prints `outcome`.
    pub async fn edit(
        &self,
        target: &Target,
        outcome: &str,
        change: &dyn Fn(&mut Vec<Value>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let change = &mut |spec: &mut Value| edit_items(&mut spec[self.field()], change);
        target
            .modify(self.context, self.kind, &format!("updated: {outcome}"), change)
            .await
    }

    /// Reports that the entry that `description` names does not exist.
    pub fn missing(&self, Target { name, .. }: &Target, description: &str) -> CliError {
        let Self { kind, noun, .. } = *self;
        CliError::failed(format!("{} has no {noun} {description}", label(kind, name)))
            .with_hint(format!("see `argosy {} {noun} list {name}`", kind.command()))
    }
}

/// Returns the items of a JSON list. Any other value has none.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Applies `change` to the [`items`] of `list`.
pub fn edit_items<T>(list: &mut Value, change: impl FnOnce(&mut Vec<Value>) -> T) -> T {
    let mut entries = items(list).to_vec();
    let result = change(&mut entries);
    *list = entries.into();
    result
}

/// Makes `list` contain all of `values` if `present` is set, and otherwise none of them.
pub fn set_items(list: &mut Value, values: &[Value], present: bool) {
    let others = items(list).iter().filter(|item| !values.contains(item));
    let added = if present { values } else { &[] };
    *list = others.chain(added).cloned().collect();
}
