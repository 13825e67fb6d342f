//! Lets the form of a scanner or a mail server also put it to use, which is a change to another object.

use crate::html::ValueExt;
use crate::pages::{partners, storages};
use crate::prelude::*;
use crate::review::Change;

/// An object that can refer to the one in the form.
pub struct Use {
    /// That object.
    pub user: Object,
    /// The label of the checkbox.
    pub label: String,
    /// Whether it is to refer to it.
    pub is_wanted: bool,
    /// The dotted path of the reference.
    field: &'static str,
}

/// Returns the possible uses of the object `name`. For a new one, `None`, those without another object are proposed.
pub async fn load(ctx: &Context, kind: Kind, name: Option<&str>) -> Result<Vec<Use>> {
    let (users, field) = match kind {
        Kind::Scanner => (
            storages::own(ctx)
                .await?
                .into_iter()
                .filter(|storage| !storage.spec.read_only)
                .map(|storage| storage.object)
                .collect(),
            "scanner",
        ),
        Kind::SmtpServer => (vec![partners::settings(ctx).await?.object], "mail.smtp_server"),
        _ => return Ok(Vec::new()),
    };
    let uses = users.into_iter().map(|user| {
        let current = user.spec.at(field).as_str();
        let is_in = |list| ctx.form.all(list).contains(&user.name.as_str());
        let is_wanted = if is_in("offered") {
            is_in("use")
        } else {
            current == name && (name.is_some() || ctx.form.0.is_empty())
        };
        let mut label = match kind {
            Kind::Scanner => format!("Scan the uploads to the storage {}", user.name),
            _ => "Also use it for invitations, links, reminders and reports".to_owned(),
        };
        if current != name {
            label.extend(current.map(|other| format!(", instead of {other}")));
        }
        Use {
            user,
            label,
            is_wanted,
            field,
        }
    });
    Ok(uses.collect())
}

impl Use {
    /// Adds or removes the reference to `name`, unless it is already as wanted.
    pub fn add_to(&self, change: &mut Change, name: &str) {
        if self.is_wanted != (self.user.spec.at(self.field) == name) {
            let mut spec = self.user.spec.clone();
            *self.field.split('.').fold(&mut spec, |value, key| &mut value[key]) =
                json!(self.is_wanted.then_some(name));
            change.put(self.user.kind, self.user.name.as_str(), spec, self.user.revision);
        }
    }
}
