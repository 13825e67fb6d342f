//! Lets the form of a scanner also put it to use, which is a change to another object.

use crate::pages::storages;
use crate::prelude::*;
use crate::review::Change;

/// The field of a storage that names its scanner.
const FIELD: &str = "scanner";

/// An object that can refer to the one in the form.
pub struct Use {
    /// That object.
    pub user: Object,
    /// The label of the checkbox.
    pub label: String,
    /// Whether it is to refer to it.
    pub is_wanted: bool,
}

/// Returns the possible uses of the object `name`. For a new one, `None`, those without another object are proposed.
pub async fn load(ctx: &Context, kind: Kind, name: Option<&str>) -> Result<Vec<Use>> {
    if kind != Kind::Scanner {
        return Ok(Vec::new());
    }

    let storages = storages::own(ctx).await?;
    let uses = storages
        .into_iter()
        .filter(|storage| !storage.spec.read_only)
        .map(|storage| {
            let user = storage.object;
            let current = user.spec[FIELD].as_str();
            let is_in = |list| ctx.form.all(list).contains(&user.name.as_str());
            let is_wanted = if is_in("offered") {
                is_in("use")
            } else {
                current == name && (name.is_some() || ctx.form.0.is_empty())
            };

            let mut label = format!("Scan the uploads to the storage {}", user.name);
            if current != name {
                label.extend(current.map(|other| format!(", instead of {other}")));
            }
            Use { user, label, is_wanted }
        });
    Ok(uses.collect())
}

impl Use {
    /// Adds or removes the reference to `name`, unless it is already as wanted.
    pub fn add_to(&self, change: &mut Change, name: &str) {
        if self.is_wanted != (self.user.spec[FIELD] == name) {
            let mut spec = self.user.spec.clone();
            spec[FIELD] = json!(self.is_wanted.then_some(name));
            change.put(self.user.kind, self.user.name.as_str(), spec, self.user.revision);
        }
    }
}
