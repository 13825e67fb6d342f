//! Short names for the folders from and to which files go.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use argosy_model::catalog::{Rights, Transfer, TransferDestination};
use tokio::sync::Mutex;

use crate::html::{self, ValueExt};
use crate::navigation::partner_of;
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of objects of each kind that are read. The folders of others are named after their path.
const MAX_OBJECTS: usize = 500;
/// Maximum number of entries in the [`PlaceCache`].
const MAX_CACHED: usize = 16;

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
    disabled_partners: BTreeSet<String>,
    /// The storages of those partners.
    disabled_storages: BTreeSet<String>,
}

struct CacheEntry {
    revision: u64,
    rights: Rights,
    places: Arc<Places>,
}

/// The places that were read last, the newest first. Every request has it as an extension.
#[derive(Clone, Default)]
pub struct PlaceCache(Arc<Mutex<VecDeque<CacheEntry>>>);

impl PlaceCache {
    async fn load(&self, ctx: &Context) -> Result<Arc<Places>> {
        let revision = ctx.call(list_local(Kind::Partner, first(1))).await?.revision;
        for entry in self.0.lock().await.iter() {
            if entry.revision == revision && entry.rights == ctx.rights {
                return Ok(entry.places.clone());
            }
        }
        let partners = read(ctx, Kind::Partner).await?;
        let accounts = read(ctx, Kind::Account).await?;
        let storages = read(ctx, Kind::Storage).await?;
        let places = Arc::new(Places::new(&partners, &accounts, &storages));
        let mut entries = self.0.lock().await;
        entries.push_front(CacheEntry {
            revision,
            rights: ctx.rights.clone(),
            places: places.clone(),
        });
        entries.truncate(MAX_CACHED);
        Ok(places)
    }
}

/// Reads objects from this node's state.
async fn read(ctx: &Context, kind: Kind) -> Result<Vec<Object>> {
    Ok(ctx.call(list_local(kind, first(MAX_OBJECTS))).await?.objects)
}

impl Places {
    /// Reads the partners, accounts and storages, once for each revision. A failure only makes labels less specific.
    pub async fn load(ctx: &Context) -> Arc<Self> {
        let cache = ctx.extensions.get::<PlaceCache>().cloned().unwrap_or_default();
        cache.load(ctx).await.unwrap_or_default()
    }

    fn new(partners: &[Object], accounts: &[Object], storages: &[Object]) -> Self {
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
        for partner in partners {
            if partner.spec["enabled"].as_bool() == Some(false) {
                places.disabled_partners.insert(partner.name.to_string());
            }
        }

        for account in accounts {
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

        for storage in storages {
            if partner_of(storage).is_some_and(|name| places.disabled_partners.contains(name)) {
                places.disabled_storages.insert(storage.name.to_string());
            }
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

    /// Returns whether a disabled partner keeps `transfer` from delivering to `destination`.
    pub fn is_disabled(&self, transfer: &Transfer, destination: &TransferDestination) -> bool {
        let partners = [transfer.partner.as_deref(), destination.as2_partner.as_deref()];
        let folders = transfer.archive.iter().chain(&transfer.error_folder);
        let mut storages = folders
            .filter_map(|folder| folder.storage.as_deref())
            .chain([transfer.source.storage.name()])
            .chain(destination.storage.as_deref());
        storages.any(|name| self.disabled_storages.contains(name.as_str()))
            || partners
                .into_iter()
                .flatten()
                .any(|name| self.disabled_partners.contains(name.as_str()))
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
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn reads_again_only_for_another_revision_or_other_rights() {
        static REVISION: AtomicU64 = AtomicU64::new(1);
        let api = Router::new()
            .fallback(async || json!({ "revision": REVISION.load(Ordering::SeqCst), "objects": [] }).to_string());
        let mut ctx = Context::new(api, &http::Request::new(()).into_parts().0);
        ctx.extensions.insert(PlaceCache::default());
        let load = |ctx: &Context| Places::load(ctx).now_or_never().unwrap();
        let earlier = load(&ctx);
        assert!(Arc::ptr_eq(&earlier, &load(&ctx)));
        REVISION.store(2, Ordering::SeqCst);
        let later = load(&ctx);
        assert!(!Arc::ptr_eq(&earlier, &later));
        ctx.rights.tenants = Some(Default::default());
        assert!(!Arc::ptr_eq(&later, &load(&ctx)));
    }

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
