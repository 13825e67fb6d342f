//! Gives partners their folders, and finds the imported homes that overlap.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::onboarding::{Answers, Via};
use argosy_api::{Problem, field};
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::limits::MAX_PARTNER_FOLDERS;
use argosy_model::catalog::{
    Account, AdminRole, Kind, MountFields, ObjectKey, Partner, Spec, Storage, StoragePath, View,
};
use argosy_model::ids::Name;
use argosy_partners::blueprint::{self, Draft};
use serde_json::{Value, json};

use super::Options;
use super::model::{Effect, Import};

/// The setting for `--accept` that lets partners keep the folders that they share.
const SHARED_FOLDERS: &str = "shared-folders";
/// The storage of new folders, unless `--storage` names only others.
const DEFAULT_STORAGE: &str = "files";

/// Returns the home that `argosy partner create` gives to the account of `partner`, as a request has it.
///
/// The folders of a tenant are not known here, so an account with a tenant gets its default home instead.
pub fn partner_home(partner: &Name, has_tenant: bool, route: &Answers, options: &Options) -> Result<Value, Problem> {
    let mut given = options.storages.iter().map(|storage| storage.name.as_str());
    let storage = match options.storages.first() {
        Some(first) if !given.any(|name| name == DEFAULT_STORAGE) => first.name.clone(),
        _ => Name::parse(DEFAULT_STORAGE).map_err(Problem::internal)?,
    };

    let mut view = View::default();
    let key = ObjectKey::new(Kind::Storage, &storage);
    view.substitute(&key, Some(Storage::default().into()))
        .map_err(Problem::internal)?;

    let answers = Answers {
        via: Some(Via::Login),
        upload_folder: route.upload_folder.clone(),
        download_folder: route.download_folder.clone(),
        ..Answers::default()
    };
    let created = blueprint::derive(&view, &AdminRole::Owner.into(), partner, &answers)?.created;
    let account = created.iter().find(|object| matches!(object.draft, Draft::Account(..)));

    let mut home = account
        .map(|it| it.to_request()[field!(Account, home)].take())
        .unwrap_or_default();
    if has_tenant && let Some(fields) = home.as_object_mut() {
        fields.remove(field!(MountFields, folder));
    }
    Ok(home)
}

/// Returns the part of an imported object that says where files are.
fn folders_of(object: &Value) -> Option<(ObjectKey, Spec)> {
    let key: ObjectKey = serde_json::from_value(json!({ "kind": object["kind"], "name": object["name"] })).ok()?;
    let mut spec = object["spec"].as_object()?.clone();

    match key.kind {
        Kind::Account => {
            let kept = [field!(Account, partner), field!(Account, home), field!(Account, mounts)];
            spec.retain(|name, _| kept.contains(&name.as_str()));
        }
        Kind::Storage => {}
        _ => return None,
    }

    let spec = key.kind.deserialize_spec(&spec.into()).ok()?;
    Some((key, spec))
}

/// What the homes of an import mean for its partners and accounts.
#[derive(Default)]
struct Layout {
    /// The accounts whose home contains another.
    outer_homes: BTreeSet<Name>,
    /// The homes of each partner in which nobody else has a folder.
    owned: BTreeMap<Name, BTreeSet<StoragePath>>,
    /// The other partners with which each has a folder in common.
    shared: BTreeMap<Name, BTreeSet<Name>>,
}

impl Layout {
    fn of(view: &View) -> Self {
        let mut layout = Self::default();
        let partner_of = |name: &Name| view.objects(Kind::Account).partner(name.as_str());

        for account in view.accounts.iter() {
            let partner = partner_of(&account.name);

            if let Some(home) = account.spec.home.as_ref().map(|home| home.location()) {
                if !home.path.is_root()
                    && view
                        .folder_users(&home, &[Relation::Below], &[Role::Home])
                        .next()
                        .is_some()
                {
                    layout.outer_homes.insert(account.name.clone());
                }

                let mut users = view.folder_users(&home, Relation::WITHIN, Role::MOUNTED);
                if let Some(partner) = &partner
                    && !home.path.is_root()
                    && users.all(|user| partner_of(&user.key.name).as_ref() == Some(partner))
                {
                    layout.owned.entry(partner.clone()).or_default().insert(home);
                }
            }

            let Some(partner) = partner else { continue };
            for mount in account.spec.home.iter().chain(&account.spec.mounts) {
                let users = view.folder_users(&mount.location(), Relation::ANY, Role::MOUNTED);
                let others = users.filter_map(|user| partner_of(&user.key.name));
                let shared = layout.shared.entry(partner.clone()).or_default();
                shared.extend(others.filter(|other| *other != partner));
            }
        }

        layout
    }

    fn folders(&self, partner: &Name) -> Vec<&StoragePath> {
        let all = || self.owned.get(partner).into_iter().flatten();
        let outermost = all().filter(|folder| all().filter(|other| folder.is_within(other)).count() == 1);
        outermost.take(MAX_PARTNER_FOLDERS).collect()
    }
}

/// Records the folders of each partner among `objects`, and keeps and reports the homes that overlap.
pub fn complete(objects: &mut [Value], options: &Options, import: &mut Import) {
    let mut view = View::default();
    for (key, spec) in objects.iter().filter_map(folders_of) {
        // An object that is too large is refused when the file is applied.
        let _ = view.substitute(&key, Some(spec));
    }

    let layout = Layout::of(&view);
    let is_accepted = options.accept.iter().any(|setting| setting == SHARED_FOLDERS);
    let mut earlier = BTreeSet::new();

    for object in objects {
        let Some(name) = object["name"].as_str().and_then(|name| Name::parse(name).ok()) else {
            continue;
        };

        if object["kind"] == Kind::Account.as_str() && layout.outer_homes.contains(&name) {
            object["spec"][field!(Account, allow_nested_homes)] = true.into();
            let advice = "contains the homes of other accounts, as on the old server";
            import.report(Effect::Note, format!("account {name}"), "home", advice);
        }
        if object["kind"] != Kind::Partner.as_str() {
            continue;
        }

        let folders = layout.folders(&name);
        if !folders.is_empty() {
            object["spec"][field!(Partner, folders)] = json!(folders);
        }

        if let Some(others) = layout.shared.get(&name).filter(|others| !others.is_empty()) {
            let advice = if is_accepted {
                // A file that is applied in batches can refer only to earlier objects.
                object["spec"][field!(Partner, shares_files_with)] = json!(others & &earlier);
                "has folders in common with other partners, and may exchange files with them".to_owned()
            } else {
                format!(
                    "has folders in common with other partners, so `apply` refuses the file if files can pass between \
                     them; if that is intended, import again with --accept {SHARED_FOLDERS}"
                )
            };
            import.report(Effect::Note, format!("partner {name}"), SHARED_FOLDERS, advice);
        }
        earlier.insert(name);
    }
}
