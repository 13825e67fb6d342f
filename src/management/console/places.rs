//! Short names for the folders from and to which files go.

use std::collections::BTreeMap;

use crate::html::{self, ValueExt};
use crate::navigation::partner_of;
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of objects of each kind that are read. The folders of others are named after their path.
const MAX_OBJECTS: usize = 500;

/// A home folder, or the root of a partner's storage.
struct Place {
    storage: String,
    /// The path without a trailing slash.
    folder: String,
    label: String,
}

/// The owners of folders, as far as the administrator may see them.
#[derive(Default)]
pub struct Places {
    owned: Vec<Place>,
    /// The company of each account that belongs to a partner.
    companies: BTreeMap<String, String>,
}

/// Reads objects from this node's state. A failure only makes labels less specific.
async fn read(ctx: &Context, kind: Kind) -> Vec<Object> {
    let page = ctx.call(list_local(kind, first(MAX_OBJECTS))).await;
    page.map(|page| page.objects).unwrap_or_default()
}

impl Places {
    /// Reads the partners, accounts and storages.
    pub async fn load(ctx: &Context) -> Self {
        let partners = read(ctx, Kind::Partner).await;
        let accounts = read(ctx, Kind::Account).await;
        let storages = read(ctx, Kind::Storage).await;
        let company_of = |object: &Object| {
            let name = partner_of(object)?;
            let partner = partners.iter().find(|partner| partner.name.as_str() == name);
            let company = partner.map(|partner| partner.spec.text("company")).unwrap_or_default();
            Some(if company.is_empty() {
                html::capitalize(name)
            } else {
                company
            })
        };
        let mut places = Self::default();
        for account in &accounts {
            if let Some(company) = company_of(account) {
                places.companies.insert(account.name.to_string(), company);
            }
            let label = places.account(account.name.as_str());
            places.add(
                &account.spec.text("home.storage"),
                &account.spec.text("home.folder"),
                label,
            );
        }
        for storage in &storages {
            if let Some(company) = company_of(storage) {
                places.add(storage.name.as_str(), "/", company);
            }
        }
        places
    }

    fn add(&mut self, storage: &str, folder: &str, label: String) {
        self.owned.push(Place {
            storage: storage.to_owned(),
            folder: folder.trim_end_matches('/').to_owned(),
            label,
        });
    }

    /// Returns the company of an account, or else its name.
    pub fn account(&self, name: &str) -> String {
        self.companies.get(name).map_or(name, String::as_str).to_owned()
    }

    /// Names a path after its partner or account, or else after its storage. A storage with home folders has many
    /// purposes, so there the top folder gives the name. The result is untrusted text.
    pub fn label(&self, storage: &str, path: &str) -> String {
        let on_storage: Vec<&Place> = self.owned.iter().filter(|place| place.storage == storage).collect();
        let owners = on_storage.iter().filter(|place| {
            path.strip_prefix(place.folder.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        });
        if let Some(owner) = owners.max_by_key(|place| place.folder.len()) {
            return owner.label.clone();
        }
        match path.split('/').find(|part| !part.is_empty()) {
            Some(folder) if !on_storage.is_empty() => html::label(folder),
            _ => html::label(storage),
        }
    }

    /// Like [`label`](Self::label), for `STORAGE:PATH`. An AS2 destination is `PARTNER` or `PARTNER/NAME`.
    pub fn location(&self, location: &str) -> String {
        let (storage, path) = location.split_once([':', '/']).unwrap_or((location, ""));
        self.label(storage, path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_a_folder_after_its_closest_owner() {
        let mut places = Places::default();
        places.add("files", "/home", "staff".to_owned());
        places.add("files", "/home/acme", "Acme".to_owned());
        places.add("remote", "/", "First Bank".to_owned());
        for (location, expected) in [
            ("files:/home/acme/in", "Acme"),
            ("files:/home/acme2", "staff"),
            ("files:/erp/acme", "ERP"),
            ("remote:/in", "First Bank"),
            ("archive:/2030", "Archive"),
        ] {
            assert_eq!(places.location(location), expected);
        }
    }
}
