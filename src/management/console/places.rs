//! Short names for the folders from and to which files go.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use argosy_api::decode_field;
use argosy_model::catalog::{
    As2Settings, MailDestination, Partner, PartnerKey, Rights, StorageFolder, Transfer, TransferDestination,
};
use tokio::sync::Mutex;

use crate::html::{self, ValueExt};
use crate::navigation::partner_of;
use crate::objects::list_local;
use crate::prelude::*;

/// Number of objects in one request.
const PAGE_SIZE: usize = 1_000;
/// The kinds that own folders, with the maximum number of requests for each. The folders of further objects are named
/// after their path. Accounts are large, and the folders of partners do not depend on them.
const OWNERS: [(Kind, usize); 3] = [(Kind::Partner, 20), (Kind::Storage, 20), (Kind::Account, 2)];
/// Maximum number of entries in the [`PlaceCache`].
const MAX_CACHED: usize = 16;
/// Maximum number of subfolders that a label names before it gives the whole location.
const MAX_SUBFOLDERS: usize = 4;

/// A folder of a storage, or an AS2 partner.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Location {
    storage: String,
    /// The components of the path.
    folders: Vec<String>,
}

impl Location {
    fn new(storage: &str, path: &str) -> Self {
        let folders = path.split('/').filter(|folder| !folder.is_empty());
        Self {
            storage: storage.to_owned(),
            folders: folders.map(str::to_owned).collect(),
        }
    }

    /// Parses `STORAGE:/PATH`, or the label of an AS2 destination. A name can contain a colon, but no slash.
    fn parse(text: &str) -> Self {
        let (storage, path) = text.split_once('/').unwrap_or((text, ""));
        Self::new(storage.strip_suffix(':').unwrap_or(storage), path)
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:/{}", self.storage, self.folders.join("/"))
    }
}

/// What a location and everything below it is named after.
enum Owner {
    /// A folder of this company. The label also names the subfolder.
    Partner(String),
    /// A home folder, a partner's server or an AS2 partner, with its label.
    Named(String),
}

/// The owners of folders, as far as the administrator may see them.
#[derive(Default)]
pub struct Places {
    owners: BTreeMap<Location, Owner>,
    /// The storages that have the folder of a partner or an account.
    shared_storages: BTreeSet<String>,
    /// The company of each partner.
    partners: BTreeMap<String, String>,
    /// The company of each account that belongs to a partner.
    companies: BTreeMap<String, String>,
    /// For each account of ours, the folders of the partners that it serves.
    served: BTreeMap<String, Vec<Location>>,
    disabled_partners: BTreeSet<String>,
    /// The storages of those partners.
    disabled_storages: BTreeSet<String>,
}

/// The labels of the places that a page shows together. Different places have different labels.
pub struct Labels(BTreeMap<Location, String>);

impl Labels {
    /// Returns the label of one of the locations, which is untrusted text.
    pub fn get(&self, location: &str) -> String {
        let label = self.0.get(&Location::parse(location));
        describe_recipients(location).unwrap_or_else(|| label.map_or(location, String::as_str).to_owned())
    }
}

/// Words the label of a destination that is no place.
fn describe_recipients(label: &str) -> Option<String> {
    let after = |prefix| label.strip_prefix(prefix).filter(|rest| !rest.starts_with('/'));

    if let Some((_, partner)) = TransferDestination::split_member_label(label) {
        Some(partner.to_owned())
    } else if let Some(group) = after(TransferDestination::GROUP_PREFIX) {
        Some(format!("Every partner of {group}"))
    } else if let Some(addresses) = after(MailDestination::PREFIX) {
        Some(format!("Mail to {}", addresses.replace(',', ", ")))
    } else {
        after(PartnerKey::PREFIX).map(|_| "The partner that the file names".to_owned())
    }
}

/// How much a label adds to the name of a place, to differ from another.
#[derive(Clone, Copy)]
enum Detail {
    /// Up to this number of the subfolders that the name leaves out.
    Subfolders(usize),
    Storage,
    Location,
    /// The location without the name, which is unique whatever a company is called.
    OnlyLocation,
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

        let places = Arc::new(Places::read(ctx).await?);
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

impl Places {
    /// Reads the partners, accounts and storages, once for each revision. A failure only makes labels less specific.
    pub async fn load(ctx: &Context) -> Arc<Self> {
        let cache = ctx.extensions.get::<PlaceCache>().cloned().unwrap_or_default();
        cache.load(ctx).await.unwrap_or_default()
    }

    /// Reads the owners from this node's state.
    async fn read(ctx: &Context) -> Result<Self> {
        let mut places = Self::default();
        for (kind, max_requests) in OWNERS {
            let mut paging = first(PAGE_SIZE);
            for _ in 0..max_requests {
                let page = ctx.call(list_local(kind, paging.clone())).await?;
                for object in &page.objects {
                    places.add(object);
                }

                if page.next.is_none() {
                    break;
                }
                paging.after = page.next;
            }
        }
        Ok(places)
    }

    /// Records what `object` owns. Its partner must have been added.
    fn add(&mut self, object: &Object) {
        match object.kind {
            Kind::Partner => self.add_partner(object),
            Kind::Storage => self.add_storage(object),
            _ => self.add_account(object),
        }
    }

    fn add_partner(&mut self, partner: &Object) {
        let mut company = partner.spec.text("company");
        if company.is_empty() {
            company = html::capitalize(&partner.name);
        }

        if partner.spec["enabled"].as_bool() == Some(false) {
            self.disabled_partners.insert(partner.name.to_string());
        }
        if partner.spec["as2"].is_object() {
            let location = Location::new(As2Settings::storage_name(&partner.name).as_str(), "/");
            self.owners.insert(location, Owner::Named(format!("{company} (AS2)")));
        }

        let folders: Vec<StorageFolder> = decode_field!(partner.spec, Partner, folders).unwrap_or_default();
        let ours = decode_field!(partner.spec, Partner, our_accounts).unwrap_or_default();
        for folder in folders {
            let location = Location::new(folder.storage.as_str(), &folder.path.to_string());
            for account in &ours {
                self.served
                    .entry(account.name().to_string())
                    .or_default()
                    .push(location.clone());
            }
            self.add_folder(location, Owner::Partner(company.clone()));
        }
        self.partners.insert(partner.name.to_string(), company);
    }

    fn add_storage(&mut self, storage: &Object) {
        if partner_of(storage).is_some_and(|name| self.disabled_partners.contains(name)) {
            self.disabled_storages.insert(storage.name.to_string());
        }
        if let Some(company) = self.company_of(storage) {
            let location = Location::new(storage.name.as_str(), "/");
            self.owners
                .insert(location, Owner::Named(format!("{company}'s server")));
        }
    }

    fn add_account(&mut self, account: &Object) {
        let home = Location::new(&account.spec.text("home.storage"), &account.spec.text("home.folder"));
        let Some(company) = self.company_of(account) else {
            // A partner's folder in this home is our end of the route, so it is named after the account.
            for folder in self.served.remove(account.name.as_str()).unwrap_or_default() {
                if folder.storage == home.storage && folder.folders.starts_with(&home.folders) {
                    self.owners.remove(&folder);
                }
            }

            self.add_folder(home, Owner::Named(account.name.to_string()));
            return;
        };

        // Within a recorded folder, the home would hide the difference between `inbox` and `encrypted/inbox`.
        if !matches!(self.owner_of(&home), Some((Owner::Partner(_), _))) {
            self.add_folder(home, Owner::Partner(company.clone()));
        }
        self.companies.insert(account.name.to_string(), company);
    }

    fn add_folder(&mut self, location: Location, owner: Owner) {
        // An account can lack a home.
        if location.storage.is_empty() {
            return;
        }

        self.shared_storages.insert(location.storage.clone());
        self.owners.entry(location).or_insert(owner);
    }

    fn company_of(&self, object: &Object) -> Option<String> {
        let name = partner_of(object)?;
        let company = self.partners.get(name).cloned();
        Some(company.unwrap_or_else(|| html::capitalize(name)))
    }

    /// Returns the closest owner of `location`, and the depth of the owner's folder.
    fn owner_of(&self, location: &Location) -> Option<(&Owner, usize)> {
        let mut parent = location.clone();
        loop {
            if let Some(owner) = self.owners.get(&parent) {
                return Some((owner, parent.folders.len()));
            }
            parent.folders.pop()?;
        }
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

    /// Labels the `locations` that a page shows, each of which is `STORAGE:/PATH` or the label of a destination.
    pub fn labels(&self, locations: impl IntoIterator<Item = String>) -> Labels {
        let mut labels = BTreeMap::new();
        for text in locations {
            let location = Location::parse(&text);
            let (name, _) = self.name(&location);
            labels.insert(location, name);
        }

        let subfolders = (1..=MAX_SUBFOLDERS).map(Detail::Subfolders);
        for detail in subfolders.chain([Detail::Storage, Detail::Location, Detail::OnlyLocation]) {
            let mut counts = BTreeMap::<String, usize>::new();
            for label in labels.values() {
                *counts.entry(label.clone()).or_default() += 1;
            }

            for (location, label) in &mut labels {
                if counts.get(label.as_str()).is_some_and(|count| *count > 1) {
                    *label = self.detailed_label(location, detail);
                }
            }
        }
        Labels(labels)
    }

    fn detailed_label(&self, location: &Location, detail: Detail) -> String {
        let (name, depth) = self.name(location);
        let addition = match detail {
            Detail::Subfolders(count) => {
                let subfolders = location.folders.iter().skip(depth).take(count);
                Vec::from_iter(subfolders.map(String::as_str)).join("/")
            }
            Detail::Storage => location.storage.clone(),
            Detail::Location => location.to_string(),
            Detail::OnlyLocation => return location.to_string(),
        };

        if addition.is_empty() {
            name
        } else {
            format!("{name} ({addition})")
        }
    }

    /// Names a location after its partner or account, or else after its storage. A storage with home folders has many
    /// purposes, so there the top folder gives the name. Also returns the number of folders that the name stands for.
    fn name(&self, location: &Location) -> (String, usize) {
        match self.owner_of(location) {
            Some((Owner::Named(label), depth)) => (label.clone(), depth),
            Some((Owner::Partner(company), depth)) => match location.folders.get(depth) {
                Some(folder) => (format!("{company} {folder}"), depth + 1),
                None => (company.clone(), depth),
            },
            None => match location.folders.first() {
                Some(folder) if self.shared_storages.contains(&location.storage) => (html::label(folder), 1),
                _ => (html::label(&location.storage), 0),
            },
        }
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
    fn reads_beyond_the_first_page() {
        let api = Router::new().fallback(async |uri: http::Uri| {
            let query = Fields::parse(uri.query().unwrap_or_default());
            let mut page = json!({ "revision": 1, "objects": [] });
            if uri.path().ends_with("/partners") && query.has("after") {
                page["objects"] = json!([partner("zeta", "Zeta")]);
            } else if uri.path().ends_with("/partners") {
                page["next"] = json!("acme");
            }
            page.to_string()
        });
        let ctx = Context::new(api, &http::Request::new(()).into_parts().0);

        let places = Places::load(&ctx).now_or_never().unwrap();
        let location = "files:/partners/zeta/inbox";
        assert_eq!(places.labels([location.to_owned()]).get(location), "Zeta inbox");
    }

    fn object(kind: &str, name: &str, spec: Value) -> Object {
        serde_json::from_value(json!({ "kind": kind, "name": name, "revision": 1, "spec": spec })).unwrap()
    }

    fn partner(name: &str, company: &str) -> Object {
        let folders = json!([{ "storage": "files", "path": format!("/partners/{name}") }]);
        object(
            "partner",
            name,
            json!({ "company": company, "folders": folders, "as2": {} }),
        )
    }

    fn account(name: &str, partner: Option<&str>, folder: &str) -> Object {
        let home = json!({ "storage": "files", "folder": folder });
        object("account", name, json!({ "partner": partner, "home": home }))
    }

    /// The locations that are shown together, with their labels.
    #[rustfmt::skip]
    const PAGES: &[&[(&str, &str)]] = &[
        &[("files:/partners/bank/outbox", "First Bank outbox"), ("bank:/in", "First Bank's server")],
        &[("files:/partners/bank", "First Bank"), ("as2:bank/{name}", "First Bank (AS2)")],
        &[("files:/partners/bank/inbox", "First Bank inbox"), ("files:/partners/bank/encrypted/inbox", "First Bank encrypted")],
        &[("files:/home/acme/in", "Acme in"), ("files:/home/acme2", "staff"), ("archive:/2030", "Archive")],
        &[("files:/erp/acme", "ERP"), ("files:/erp/acme/", "ERP")],
        &[("files:/erp/acme/in", "ERP (acme)"), ("files:/erp/globex/in", "ERP (globex)"), ("files:/erp", "ERP")],
        &[("files:/erp/eu/in", "ERP (eu/in)"), ("files:/erp/eu/out", "ERP (eu/out)"), ("files:/erp/us/in", "ERP (us)")],
        &[("files:/erp", "ERP (files)"), ("erp:/", "ERP (erp)")],
        &[("files:/erp", "ERP (files:/erp)"), ("files:/ERP", "ERP (files:/ERP)")],
        &[("bank:/in", "First Bank's server (in)"), ("bank:/out", "First Bank's server (out)")],
        &[("files:/partners/bank/in", "First Bank in (files:/partners/bank/in)"), ("files:/partners/twin/in", "First Bank in (files:/partners/twin/in)")],
    ];

    #[test]
    fn different_places_have_different_labels() {
        let mut places = Places::default();
        for owner in [
            partner("bank", "First Bank"),
            partner("twin", "First Bank"),
            object("storage", "bank", json!({ "partner": "bank" })),
            account("bank", Some("bank"), "/partners/bank/encrypted"),
            account("staff", None, "/home"),
            account("acme", Some("acme"), "/home/acme"),
        ] {
            places.add(&owner);
        }

        for page in PAGES {
            let labels = places.labels(page.iter().map(|(location, _)| (*location).to_owned()));
            for (location, expected) in *page {
                assert_eq!(labels.get(location), *expected, "{location} in {page:?}");
            }
        }
    }
}
