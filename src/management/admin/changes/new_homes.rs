//! Warns of the files that an account gets with a new home, such as those of a deleted account of the same name.

use std::io::{self, ErrorKind};
use std::time::Duration;

use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::{Kind, ObjectKey, Spec, StoragePath, Transaction, View};
use argosy_util::text::plural;
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::hazards::Hazard;
use super::partner_folders::{CONCURRENT_FOLDERS, until};
use crate::{AdminApi, limits};

/// Time allowed for checking all homes of a change.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// Number of folders that are listed in one home.
const MAX_LISTINGS: usize = 64;

/// The homes that a change gives to accounts that did not have them.
pub struct NewHomes {
    homes: Vec<(ObjectKey, StoragePath)>,
}

impl NewHomes {
    /// Finds the homes that `transaction` adds to `view`.
    pub fn added_by(view: &View, transaction: &Transaction) -> Self {
        let mut requests = transaction.partner_files.iter();
        let restores_partners = requests.any(|request| matches!(request, FileRequest::Restore(_)));
        let mut homes = Vec::new();
        for (name, spec) in &transaction.puts {
            let Spec::Account(account) = spec else { continue };
            let Some(home) = &account.home else { continue };
            // Do not check the home of a restored partner's account, because the partner's own files are being moved
            // back.
            if restores_partners && account.partner.is_some() {
                continue;
            }
            let stored = view.accounts.get(name);
            let old = stored.as_ref().and_then(|stored| stored.spec.home.as_ref());
            if old.is_none_or(|old| old.location() != home.location()) {
                homes.push((ObjectKey::new(Kind::Account, name), home.location()));
            }
        }
        Self { homes }
    }

    /// Leaves out the accounts that `reported` already warns of.
    pub fn except(mut self, reported: &[Hazard]) -> Self {
        self.homes
            .retain(|(account, _)| reported.iter().all(|(key, _)| key != account));
        self
    }

    /// Warns of each home that has files, or cannot be checked. The catalog must have authorized the change.
    pub async fn occupied(&self, api: &AdminApi) -> Vec<Hazard> {
        let deadline = Instant::now() + MAX_WAIT;
        let mut lookups = Vec::new();
        for (account, home) in &self.homes {
            lookups.push(warn_of_files(api, account, home, deadline));
        }
        let warnings: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_FOLDERS).collect().await;
        warnings.into_iter().flatten().collect()
    }

    /// Returns the first of these warnings for the response to a committed change, and counts the others.
    pub async fn warnings(&self, api: &AdminApi) -> Vec<String> {
        let occupied = self.occupied(api).await;
        let shown = occupied.iter().take(limits::MAX_WARNINGS);
        let mut warnings = Vec::from_iter(shown.map(|(key, warning)| format!("{key}: {warning}")));
        let omitted = occupied.len() - warnings.len();
        if omitted > 0 {
            let count = plural(omitted as u64, "more home");
            warnings.push(format!("{count} may already have files; check the other accounts too"));
        }
        warnings
    }
}

async fn warn_of_files(api: &AdminApi, account: &ObjectKey, home: &StoragePath, deadline: Instant) -> Option<Hazard> {
    let warning = match has_files(api, home, deadline).await {
        Ok(false) => return None,
        Ok(true) => format!(
            "the home {home} already has files, which the account gets; if they are not meant for it, move them or \
             choose another home"
        ),
        // The warning omits the cause, which can describe a storage that is not the tenant's.
        Err(_) => format!("the home {home} could not be checked; make sure that it has no files of an earlier account"),
    };
    Some((account.clone(), warning))
}

/// Returns whether there is a file in or below `home`. Remote servers and storages that do not exist yet are not asked.
async fn has_files(api: &AdminApi, home: &StoragePath, deadline: Instant) -> io::Result<bool> {
    let Some(files) = api.files.as_deref() else {
        return Ok(false);
    };

    let storage = api.node.view().storages.get(&home.storage).cloned();
    let Some(storage) = storage.filter(|storage| !storage.spec.is_remote()) else {
        return Ok(false);
    };

    let mut pending = vec![home.path.clone()];
    for _ in 0..MAX_LISTINGS {
        let Some(folder) = pending.pop() else { break };
        let listing = files.list(storage.clone(), folder.clone(), String::new());
        let listing = match until(deadline, listing).await {
            Err(error) if error.kind() == ErrorKind::NotFound && folder == home.path => return Ok(false),
            result => result?,
        };

        for entry in listing.entries {
            if entry.size.is_some() {
                return Ok(true);
            }
            pending.push(folder.join(entry.name.as_bytes()).map_err(io::Error::other)?);
        }
    }

    if pending.is_empty() {
        return Ok(false);
    }
    Err(io::Error::other("the home has too many folders"))
}
