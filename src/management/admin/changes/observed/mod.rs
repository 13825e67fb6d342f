//! Adds to a review what the configuration cannot tell: what is in the folders, what the nodes allow, and what has expired.

mod moved_ports;
mod new_folders;
pub mod pgp_recipients;
pub mod released_files;

use std::collections::BTreeSet;
use std::io::ErrorKind;

use argosy_api::Problem;
use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::{Kind, Listings, ObjectKey, Transaction, View};
use argosy_review::{Change, Findings};
use argosy_util::text::enumerate;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use super::partner_folders::PartnerFolders;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Number of sources that are looked up at the same time.
const CONCURRENT_LOOKUPS: usize = 8;

/// What was found out about an object.
pub struct Observation {
    code: Code,
    /// The object.
    pub key: ObjectKey,
    clause: String,
}

impl Observation {
    /// Describes `key` with a `clause`.
    pub fn new(code: Code, key: &ObjectKey, clause: String) -> Self {
        let key = key.clone();
        Self { code, key, clause }
    }
}

/// Refuses a transaction because of what is in its folders or on its ports.
pub async fn check(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    new_folders::check(api, caller, transaction).boxed().await?;
    moved_ports::check(api, caller, transaction).boxed().await
}

/// Adds the observations about `change`, which creates the `folders`. The catalog must have authorized it.
pub async fn add(api: &AdminApi, change: &Change, folders: &PartnerFolders, findings: &mut Findings) {
    let [before, after] = change.visible();

    let mut found = folders.occupied(api).boxed().await;
    found.extend(new_folders::occupied(api, change, &after, &found).boxed().await);
    found.extend(sources(api, [&before, &after], &change.keys, folders).boxed().await);
    found.extend(scripts(api, &after, &change.keys).boxed().await);
    found.extend(pgp_recipients::unusable(after, &change.keys).await);

    for Observation { code, key, clause } in found {
        findings.warn(code, &key, clause);
    }
}

/// Looks up each source that is new to its transfer, unless it is among the folders that are `created`.
async fn sources(
    api: &AdminApi,
    [before, after]: [&View; 2],
    changed: &[ObjectKey],
    created: &PartnerFolders,
) -> Vec<Observation> {
    let deadline = Instant::now() + limits::SOURCE_DEADLINE;
    let mut lookups = Vec::new();

    for key in changed.iter().filter(|key| key.kind == Kind::Transfer) {
        let [old, new] = [before, after].map(|view| Some(view.transfers.get(&key.name)?.spec.input().folder));
        if old == new || new.is_none_or(|new| created.contains(&new)) {
            continue;
        }

        lookups.push(async move {
            let found = timeout_at(deadline, source(api, before, after, key)).await;
            let clause = "the source did not respond in time to be checked".to_owned();
            found.unwrap_or(Some(Observation::new(Code::NotChecked, key, clause)))
        });
    }

    let found: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).collect().await;
    found.into_iter().flatten().collect()
}

async fn source(api: &AdminApi, before: &View, after: &View, key: &ObjectKey) -> Option<Observation> {
    let source = &after.transfers.get(&key.name)?.spec.source;
    let storage = after.storages.get(source.storage.name())?;
    let path = source.fixed_path();

    let saved = before
        .storages
        .get(&storage.name)
        .filter(|saved| saved.spec == storage.spec);
    let capabilities = storage.spec.capabilities();

    // A new server may not trust us yet, and plain HTTP has no folders.
    let is_new_server = storage.spec.is_remote() && saved.is_none();
    let is_disabled = after.is_partner_disabled(storage.spec.partner.as_ref());
    if is_new_server || is_disabled || !capabilities.lookups || capabilities.listings == Listings::None {
        return None;
    }

    let place = format!("the source {}:{path}", storage.name);
    let error = api
        .files
        .as_ref()?
        .look_up(saved.unwrap_or(storage).clone(), path)
        .await
        .err()?;
    Some(match error.kind() {
        ErrorKind::NotFound => {
            let clause = format!("{place} does not exist, so nothing is transferred until it does; check the folder");
            Observation::new(Code::NotWorking, key, clause)
        }
        _ => Observation::new(Code::NotChecked, key, format!("{place} could not be checked: {error}")),
    })
}

/// Warns of each script that a `changed` object needs and that some node will not run.
async fn scripts(api: &AdminApi, view: &View, changed: &[ObjectKey]) -> Vec<Observation> {
    let mut needs = BTreeSet::new();

    if !view.scripts.is_empty() {
        for key in changed.iter() {
            let mut pending = vec![(key.clone(), false)];
            let mut seen = BTreeSet::new();
            while let Some((next, is_for_scans)) = pending.pop() {
                if !seen.insert(next.clone()) {
                    continue;
                }
                let Some(object) = view.object(&next) else {
                    continue;
                };
                if next.kind == Kind::Script {
                    needs.insert((key, next.name, is_for_scans));
                    continue;
                }
                let references = object
                    .spec
                    .references()
                    .into_iter()
                    .filter(|to| matches!(to.kind, Kind::Script | Kind::Scanner | Kind::Storage | Kind::Group));
                pending.extend(references.map(|to| (to, next.kind == Kind::Scanner)));
            }
        }
    }

    if needs.is_empty() {
        return Vec::new();
    }

    let reports = api.node.member_reports(limits::PEER_DEADLINE).await;
    let refusing = reports
        .iter()
        .filter(|response| response.result.as_ref().is_ok_and(|report| !report.runs_scripts));
    let nodes = enumerate(refusing.map(|response| response.member.name.as_str()));
    if nodes.is_empty() {
        return Vec::new();
    }

    let found = needs.into_iter().map(|(key, script, is_for_scans)| {
        let consequence = if is_for_scans {
            ", so every scan of an upload fails there"
        } else {
            ""
        };
        let warning = format!(
            "{nodes} will not run the script `{script}`{consequence}; set `enable_scripts = true` in argosy.toml \
             there and restart"
        );
        Observation::new(Code::NotWorking, key, warning)
    });
    found.collect()
}
