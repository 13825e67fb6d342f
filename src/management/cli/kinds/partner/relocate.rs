//! `argosy partner move`, which moves the homes of a partner to the same paths on another storage.
//!
//! One change switches the homes, and the files follow. The partner owns the old folders until they are empty, which tells
//! a repeated command what is left to do.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use argosy_api::ProblemCode;
use argosy_api::accounts::{CreateFolders, Folders};
use argosy_api::changes::{Apply, ApplyDocument, DesiredObject, Expected};
use argosy_api::diagnostics::{FolderListing, FolderQuery, ListFolder};
use argosy_api::limits::MAX_CREATED_FOLDERS;
use argosy_api::objects::Object;
use argosy_api::options::{Wait, WriteOptions};
use argosy_api::stored_files::{FileQuery, MoveFile, MoveTarget};
use argosy_api::usage::{ListSessions, SessionFilter};
use argosy_model::catalog::{Account, Kind, MountFields, ObjectKey, Partner, StoragePath};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::text::plural;
use clap::Args;
use serde_json::{Value, json};

use crate::error::{CliError, Exit};
use crate::output::{self, one_line};
use crate::resource::edit;
use crate::resource::read::{find, list_where};
use crate::{Context, Run};

/// How long the command waits for the sessions of the partner to end.
const SESSION_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `argosy partner move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Name of the partner
    name: Name,
    /// The storage that is to have its homes
    #[arg(long, value_name = "STORAGE")]
    to: Name,
}

/// Returns the folder that a mount, or any other object with a storage and a path, names.
fn location_in(object: &Value) -> Option<StoragePath> {
    let path = object.get(field!(MountFields, folder)).or(object.get("path"))?;
    serde_json::from_value(json!({ "storage": object["storage"], "path": path })).ok()
}

fn home_of(account: &Object) -> Option<StoragePath> {
    location_in(&account.spec[field!(Account, home)])
}

fn folders_of(partner: &Object) -> BTreeSet<StoragePath> {
    let folders = partner.spec[field!(Partner, folders)].as_array();
    folders.into_iter().flatten().filter_map(location_in).collect()
}

/// Returns every folder that `value` names.
fn locations_in(value: &Value) -> Vec<StoragePath> {
    let inner: Vec<_> = match value {
        Value::Array(items) => items.iter().flat_map(locations_in).collect(),
        Value::Object(fields) => fields.values().flat_map(locations_in).collect(),
        _ => Vec::new(),
    };
    location_in(value).into_iter().chain(inner).collect()
}

/// Makes `mount` name its folder on the storage `to`, if that is within `homes`.
fn redirect(mount: &mut Value, homes: &BTreeSet<StoragePath>, to: &Name) {
    if location_in(mount).is_some_and(|folder| homes.iter().any(|home| folder.is_within(home))) {
        mount["storage"] = json!(to);
    }
}

fn below(folder: &StoragePath, name: &str) -> Result<StoragePath, CliError> {
    let path = folder.path.join(name.as_bytes()).map_err(CliError::other)?;
    Ok(StoragePath::new(&folder.storage, &path))
}

/// Lists the first entries of `folder`. One that does not exist has none.
async fn list(context: &Context, folder: &StoragePath) -> Result<FolderListing, CliError> {
    let operation = ListFolder {
        name: folder.storage.clone(),
        query: FolderQuery {
            path: Some(folder.path.to_string()),
            contains: None,
        },
    };
    match context.call(operation).await {
        Err(error) if error.code == Some(ProblemCode::NotFound) => Ok(FolderListing::default()),
        listed => Ok(listed?.value),
    }
}

/// Returns `home` and the folders below it, and whether one has a file.
async fn walk(context: &Context, home: &StoragePath) -> Result<(Vec<StoragePath>, bool), CliError> {
    let mut folders = vec![home.clone()];
    let mut has_files = false;

    let mut next = 0;
    while let Some(folder) = folders.get(next).cloned() {
        let listing = list(context, &folder).await?;
        if listing.truncated && listing.entries.iter().all(|entry| entry.size.is_none()) {
            return Err(CliError::failed(one_line(&format!("{folder} has too many subfolders"))));
        }

        for entry in listing.entries {
            match entry.size {
                Some(_) => has_files = true,
                None => folders.push(below(&folder, &entry.name)?),
            }
        }
        next += 1;
    }
    Ok((folders, has_files))
}

/// Saves `objects` in one change that every node enforces, unless one has changed since it was read.
async fn save(context: &Context, objects: Vec<Object>) -> Result<(), CliError> {
    let mut document = ApplyDocument::default();
    for Object {
        kind,
        name,
        revision,
        spec,
        ..
    } in objects
    {
        document.expected.push(Expected {
            kind,
            name: name.clone(),
            revision: Some(revision),
            absent: false,
            present: false,
        });
        document.objects.push(DesiredObject { kind, name, spec });
    }

    let operation = Apply {
        write: WriteOptions {
            wait: Some(Wait::Enforced),
            timeout: None,
        },
        dry_run: Default::default(),
        idempotency: edit::ChangeArgs::default().idempotency()?,
        document,
    };
    edit::check_enforced(&context.call(operation).await?.enforced)
}

impl MoveArgs {
    async fn partner(&self, context: &Context) -> Result<Object, CliError> {
        let partner = find(context, Kind::Partner, &self.name).await?;
        partner.ok_or_else(|| CliError::failed(format!("partner `{}` does not exist", self.name)))
    }

    fn target(&self, location: &StoragePath) -> StoragePath {
        StoragePath::new(&self.to, &location.path)
    }

    async fn sessions(&self, context: &Context) -> Result<BTreeSet<String>, CliError> {
        let list = |page| ListSessions {
            filter: SessionFilter {
                partner: Some(self.name.to_string()),
                ..SessionFilter::default()
            },
            page,
        };
        let sessions = context.client.list(list).await?.sessions;
        Ok(sessions.into_iter().map(|session| session.id).collect())
    }

    /// Waits until the partner has no session for which `counts` holds.
    async fn await_logout(&self, context: &Context, counts: impl Fn(&String) -> bool) -> Result<(), CliError> {
        let deadline = Instant::now() + SESSION_TIMEOUT;
        while self.sessions(context).await?.iter().any(&counts) {
            if Instant::now() >= deadline {
                let error = CliError::failed(format!("partner `{}` stays logged in", self.name));
                return Err(error.with_hint("run this again later, or after `argosy session close`"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if a transfer or another account uses a folder in `homes`. The holds and the other records of a transfer would
    /// not follow its files, and an account would go on using the old folder.
    async fn check_alone(&self, context: &Context, homes: &BTreeSet<StoragePath>) -> Result<(), CliError> {
        for kind in [Kind::Transfer, Kind::Account, Kind::Group] {
            for object in list_where(context, kind, None).await? {
                if kind == Kind::Account && object.spec[field!(Account, partner)] == self.name.as_str() {
                    continue;
                }

                let user = ObjectKey::new(kind, &object.name);
                for folder in locations_in(&object.spec) {
                    if homes.iter().any(|home| folder.is_within(home)) {
                        let error = CliError::failed(one_line(&format!("{user} uses {folder}, so nothing was moved")));
                        return Err(error.with_hint("remove that use, once none of its files waits or is held"));
                    } else if homes.iter().any(|home| home.is_within(&folder)) {
                        output::warn(one_line(&format!("{user} will no longer find these files in {folder}")));
                    }
                }
            }
        }
        Ok(())
    }

    /// Lets the partner own the new places of `homes`, which must have no files.
    async fn claim(&self, context: &Context, homes: &BTreeSet<StoragePath>) -> Result<(), CliError> {
        let mut partner = self.partner(context).await?;
        let mut owned = folders_of(&partner);

        for home in homes {
            let target = self.target(home);
            if walk(context, &target).await?.1 {
                let hint = if owned.contains(&target) {
                    format!("finish the earlier move first, with `--to {}`", home.storage)
                } else {
                    "move them away first".to_owned()
                };
                return Err(CliError::failed(one_line(&format!("{target} already has files"))).with_hint(hint));
            }
        }

        for home in homes.iter().flat_map(|home| [home.clone(), self.target(home)]) {
            if owned.iter().all(|outer| !home.is_within(outer)) {
                owned.insert(home);
            }
        }
        partner.spec[field!(Partner, folders)] = json!(owned);
        save(context, vec![partner]).await
    }

    /// Creates the folders of the old `home` of `account` in its new one.
    async fn create_folders(&self, context: &Context, account: &Name, home: &StoragePath) -> Result<(), CliError> {
        let (folders, _) = walk(context, home).await?;
        let paths = folders
            .iter()
            .filter_map(|folder| folder.path.rebase(&home.path, &VirtualPath::root()));

        for paths in Vec::from_iter(paths).chunks(MAX_CREATED_FOLDERS) {
            let name = account.clone();
            let folders = Folders {
                paths: paths.to_vec(),
                storage: Some(self.to.clone()),
            };
            context.call(CreateFolders { name, folders }).await?;
        }
        Ok(())
    }

    /// Points the partner and its `accounts` at the other storage.
    async fn switch(
        &self,
        context: &Context,
        accounts: &[Object],
        homes: &BTreeSet<StoragePath>,
    ) -> Result<(), CliError> {
        let mut partner = self.partner(context).await?;
        redirect(&mut partner.spec[field!(Partner, outgoing_folder)], homes, &self.to);

        let mut changed = vec![partner];
        for mut account in accounts.iter().cloned() {
            redirect(&mut account.spec[field!(Account, home)], homes, &self.to);
            for mount in account.spec[field!(Account, mounts)]
                .as_array_mut()
                .into_iter()
                .flatten()
            {
                redirect(mount, homes, &self.to);
            }
            changed.push(account);
        }

        self.await_logout(context, |_| true).await?;
        save(context, changed).await
    }

    /// Moves the files directly in `folder`. Returns their number, and adds those that stay to `failed`.
    async fn move_files(
        &self,
        context: &Context,
        folder: &StoragePath,
        failed: &mut BTreeSet<StoragePath>,
    ) -> Result<u64, CliError> {
        let mut moved = 0;
        loop {
            let listing = list(context, folder).await?;
            let before = moved;

            for entry in listing.entries.iter().filter(|entry| entry.size.is_some()) {
                let file = below(folder, &entry.name)?;
                if failed.contains(&file) {
                    continue;
                }

                let operation = MoveFile {
                    name: file.storage.clone(),
                    file: FileQuery {
                        path: file.path.clone(),
                    },
                    to: MoveTarget {
                        storage: Some(self.to.clone()),
                        path: file.path.clone(),
                    },
                };
                match context.call(operation).await {
                    Ok(_) => moved += 1,
                    Err(error) => {
                        output::warn(one_line(&format!("{file} stays: {}", error.message)));
                        failed.insert(file);
                    }
                }
            }

            if !listing.truncated || moved == before {
                return Ok(moved);
            }
        }
    }
}

impl Run for MoveArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let owned = folders_of(&self.partner(context).await?);
        let accounts = list_where(context, Kind::Account, Some(("partner", self.name.as_str()))).await?;
        if find(context, Kind::Storage, &self.to).await?.is_none() {
            return Err(CliError::failed(format!("storage `{}` does not exist", self.to)));
        }

        // Each old home with its account.
        let mut old = Vec::new();
        let mut unswitched = BTreeSet::new();
        for (account, home) in accounts
            .iter()
            .filter_map(|account| Some((&account.name, home_of(account)?)))
        {
            let mut places = Vec::from_iter(owned.iter().filter(|folder| folder.path == home.path));
            places.retain(|folder| folder.storage != self.to && **folder != home);
            if home.storage != self.to {
                places.push(&home);
                unswitched.insert(home.clone());
            }
            old.extend(places.into_iter().map(|place| (account, place.clone())));
        }
        if old.is_empty() {
            let message = format!("partner `{}` has no home outside storage `{}`", self.name, self.to);
            return context.print(&message, &json!({ "moved": 0 }));
        }

        if !unswitched.is_empty() {
            self.check_alone(context, &unswitched).await?;
            self.claim(context, &unswitched).await?;
            for (account, home) in &old {
                self.create_folders(context, account, home).await?;
            }
            self.switch(context, &accounts, &unswitched).await?;
        }

        // A session from before the switch can still finish an upload in the old home.
        let earlier = self.sessions(context).await?;
        self.await_logout(context, |session| earlier.contains(session)).await?;

        let mut moved = 0;
        let mut failed = BTreeSet::new();
        for (_, home) in &old {
            for folder in walk(context, home).await?.0 {
                moved += self.move_files(context, &folder, &mut failed).await?;
            }
        }

        let message = format!(
            "partner `{}` is on storage `{}`; {} moved",
            self.name,
            self.to,
            plural(moved, "file")
        );
        context.print(&message, &json!({ "moved": moved }))?;
        if !failed.is_empty() {
            let message = format!("{} stayed behind", plural(failed.len() as u64, "file"));
            return Err(CliError::new(Exit::Partial, message).with_hint("rename or delete those, and run this again"));
        }

        let mut partner = self.partner(context).await?;
        let mut owned = folders_of(&partner);
        owned.retain(|folder| old.iter().all(|(_, home)| home != folder));
        partner.spec[field!(Partner, folders)] = json!(owned);
        save(context, vec![partner]).await
    }
}
