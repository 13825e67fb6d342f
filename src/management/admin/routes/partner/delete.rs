//! Deletes a partner with what belongs to it, and lists and purges the files of deleted partners.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use argosy_api::changes::{Changed, Planned};
use argosy_api::limits::MAX_PAGE_SIZE;
use argosy_api::partner_removal::{
    DeletePartner, DeletedPartner, DeletedPartners, ListDeletedPartners, PartnerDeletion, PurgePartner, RemovalState,
};
use argosy_api::{Open, Problem, ProblemCode};
use argosy_model::catalog::folders::deletion::Deletion;
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::tables::removals::{FileRequest, Removal};
use argosy_model::catalog::{Kind, ObjectKey, Operation, Rejection, StoragePath, Transaction, View, Violation};
use argosy_model::ids::Name;
use argosy_partners::our_side::{self, OurFolder};
use argosy_partners::{deletion, files};
use argosy_util::crypto::sha256;
use argosy_util::text::plural;
use futures_util::FutureExt;
use tokio::time::Instant;

use crate::changes::partner_folders::until;
use crate::changes::propose::Change;
use crate::changes::{plan, propose};
use crate::limits;
use crate::peers::{ListSessionsRequest, SESSIONS};
use crate::request::dispatch::{Call, Route, change_route, route};
use crate::request::options::{self, current_view, find, read_view};
use crate::routes::automation::transfer::statuses_of;

/// Maximum number of accounts whose sessions a review looks up.
const MAX_EXAMINED_ACCOUNTS: usize = 20;

pub(super) fn routes() -> Vec<Route> {
    vec![change_route(delete), route(list), change_route(purge)]
}

async fn delete(call: Call, request: DeletePartner) -> Result<Changed<PartnerDeletion>, Problem> {
    let wait = options::wait(&request.write)?;
    current_view(&call).await?;
    let (transaction, mut details) = prepare(&call, &request.name, request.options.delete_files)?;

    if request
        .options
        .digest
        .as_ref()
        .is_some_and(|reviewed| *reviewed != details.digest)
    {
        let detail = "the partner's objects or folders have changed since the review; nothing was deleted";
        return Err(Problem::new(ProblemCode::PreconditionFailed, detail).with_hint("review the deletion again"));
    }

    details.in_flight = unfinished_deliveries(&call, &transaction).boxed().await;
    details
        .in_flight
        .extend(open_sessions(&call, &transaction).boxed().await);
    let uncollected = uncollected_files(&call.view(), &transaction, &details);
    details.in_flight.extend(uncollected);
    details
        .in_flight
        .extend(files_for_our_accounts(&call, &request.name).boxed().await);

    if request.dry_run.dry_run {
        let preview = plan::preview(&call, &call.caller, transaction).boxed().await?;
        let reviewed = plan::compare(&call, &preview.change).await?;

        details.dry_run = true;
        details.needs_approval = preview.needs_approval;
        return Ok(Changed {
            revision: preview.change.before.revision,
            findings: reviewed.findings.finish(),
            details,
            ..Changed::default()
        });
    }

    let change = Change {
        transaction,
        request: call.fingerprint(&format!("delete partner {}", request.name)).await?,
        wait,
        secrets: Vec::new(),
        will_retry: false,
    };
    let changed = propose::commit_and_respond(&call, &call.caller, change).boxed().await?;
    Ok(changed.with(details))
}

/// Builds the change and its description, or fails with everything that prevents it.
fn prepare(call: &Call, name: &Name, deletes_files: bool) -> Result<(Transaction, PartnerDeletion), Problem> {
    let view = call.node.view();
    let visible = call.caller.visible(view.clone());
    let partner = find(&visible.partners, name)?;
    let deletion = deletion::build(&view, &call.caller.rights, &partner)?;

    let mut transaction = deletion.transaction;
    transaction
        .keys()
        .try_for_each(|key| call.caller.require_write(key.kind))?;
    let key = ObjectKey::new(Kind::Partner, name);
    if let Some(rejection) = Rejection::in_use(&key, &mut deletion.blockers.into_iter()) {
        let problem = propose::rejection_to_problem(call, &call.caller, &rejection, &transaction);
        return Err(problem.with_hint(
            "delete or change each of them first; a transfer or an expected file goes with the partner if you set \
             its `partner`",
        ));
    }

    if deletes_files {
        transaction.file_requests.push(FileRequest::Delete(partner.id));
    }

    let after = view.after(&transaction).map_err(Problem::internal)?;
    let step = Deletion {
        before: &view,
        after: &after,
    };
    let mut details = PartnerDeletion {
        deleted: transaction.deletes.iter().cloned().map(Open::Known).collect(),
        kept: deletion.kept,
        folders: files::folders(step, &visible, &key),
        ..PartnerDeletion::default()
    };

    details.kept.retain(|kept| {
        kept.object
            .known()
            .is_some_and(|key| visible.contains(key.kind, &key.name))
    });

    let reviewed = serde_json::to_vec(&(&details, &transaction.expected)).map_err(Problem::internal)?;
    details.digest = hex::encode(sha256(&reviewed));
    Ok((transaction, details))
}

/// Describes the files that the deleted and changed transfers have not delivered yet.
async fn unfinished_deliveries(call: &Call, transaction: &Transaction) -> Vec<String> {
    let mut keys = Vec::from_iter(transaction.keys());
    keys.retain(|key| key.kind == Kind::Transfer);
    keys.sort();

    let names = Vec::from_iter(keys.into_iter().map(|key| key.name));
    let mut clauses = Vec::new();

    for status in statuses_of(call, &names).await {
        let key = ObjectKey::new(Kind::Transfer, &status.name);
        let Some(report) = status.report else {
            clauses.push(format!(
                "{key} is not running, so its source may have files that are not delivered"
            ));
            continue;
        };

        for file in &report.active {
            clauses.push(format!("{key} is delivering {}", file.path));
        }

        for (count, state) in [
            (report.pending + report.waiting, "waiting for delivery"),
            (report.retrying, "to retry"),
            (report.failed, "that failed"),
            (report.in_doubt, "in doubt"),
        ] {
            if count > 0 {
                clauses.push(format!("{key} has {} {state}", plural(count, "file")));
            }
        }
    }

    clauses
}

/// Names the remaining transfers that take files from the partner's folders through a parent folder.
fn uncollected_files(view: &View, transaction: &Transaction, details: &PartnerDeletion) -> Vec<String> {
    let mut transfers = BTreeSet::new();
    for entry in &details.folders {
        if entry.stays_because.is_none() && !files::is_archive(&entry.folder) {
            let readers = view.folder_users(&entry.folder, Relation::CONTAINING, &[Role::Source]);
            transfers.extend(
                readers
                    .filter(|reader| reader.used.is_recursive)
                    .map(|reader| reader.key),
            );
        }
    }

    let remaining = transfers.iter().filter(|key| !transaction.deletes.contains(key));
    remaining
        .map(|key| format!("{key} will not get the partner's files that it has not taken yet"))
        .collect()
}

/// Describes the files that are still in the partner's folders in our accounts, and that go with it.
async fn files_for_our_accounts(call: &Call, partner: &Name) -> Vec<String> {
    let view = call.view();
    let Some((files, partner)) = call.files.as_deref().zip(view.partners.get(partner)) else {
        return Vec::new();
    };

    let deadline = Instant::now() + limits::FOLDER_DEADLINE;
    let mut clauses = Vec::new();

    for OurFolder {
        account,
        location,
        operation,
    } in our_side::folders(&view, partner)
    {
        let Some(storage) = view.storages.get(&location.storage) else {
            continue;
        };

        let listing = files.list(storage.clone(), location.path.clone(), String::new());
        let verb = match until(deadline, listing).await {
            Ok(listing) if listing.entries.is_empty() => continue,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Ok(_) => "still has",
            Err(_) => "may still have",
        };
        clauses.push(match operation {
            Operation::Read => format!("{location} {verb} files, which account `{account}` can then no longer collect"),
            _ => format!("{location} {verb} files of account `{account}`, which are then not sent"),
        });
    }

    clauses
}

/// Describes the sessions of the deleted accounts.
async fn open_sessions(call: &Call, transaction: &Transaction) -> Vec<String> {
    let mut lookups = Vec::new();
    for key in &transaction.deletes {
        if key.kind == Kind::Account && lookups.len() < MAX_EXAMINED_ACCOUNTS {
            lookups.push(sessions_of(call, key));
        }
    }
    futures_util::future::join_all(lookups)
        .await
        .into_iter()
        .flatten()
        .collect()
}

async fn sessions_of(call: &Call, account: &ObjectKey) -> Option<String> {
    let mut request = ListSessionsRequest {
        tenants: call.caller.tenants().cloned(),
        ..ListSessionsRequest::default()
    };
    request.filter.account = Some(account.name.to_string());
    request.page.limit = Some(MAX_PAGE_SIZE);
    let responses = call.node.call_all(SESSIONS, &request, limits::PEER_DEADLINE).await;
    let pages = responses.into_iter().filter_map(|response| response.result.ok());
    let sessions = pages.flat_map(|page| page.sessions);
    let count = sessions
        .filter(|session| session.provider.is_none() && session.account == account.name.as_str())
        .count();
    (count > 0).then(|| {
        format!(
            "{account} has {}; unfinished uploads are discarded",
            plural(count as u64, "open session")
        )
    })
}

fn describe(view: &View, removal: &Removal) -> DeletedPartner {
    let mut kept_in = Vec::new();
    if removal.state != RemovalState::Deleting {
        for base in removal.bases() {
            kept_in.extend(
                removal
                    .kept_in(&base.path)
                    .ok()
                    .map(|path| StoragePath::new(&base.storage, &path)),
            );
        }
    }

    let error = match removal.state {
        RemovalState::Kept => None,
        _ if view.operational.pause.is_some() => Some("all jobs are paused"),
        _ => removal.error(view),
    };

    DeletedPartner {
        kind: removal.owner.kind.into(),
        name: removal.owner.name.clone(),
        revision: removal.revision,
        deleted_at: removal.deleted_at,
        state: removal.state.into(),
        error: error.map(str::to_owned),
        folders: removal.locations().cloned().collect(),
        kept_in,
        shared: removal.shared.clone(),
    }
}

async fn list(call: Call, ListDeletedPartners { read }: ListDeletedPartners) -> Result<DeletedPartners, Problem> {
    let view = read_view(&call, &read).await?;
    let removals = view.operational.removals.values();
    let visible = removals.filter(|removal| removal.is_visible_to(&view, &call.caller.rights));
    let mut partners = Vec::from_iter(visible.map(|removal| describe(&view, removal)));
    partners.sort_by_key(|partner| std::cmp::Reverse(partner.revision));
    Ok(DeletedPartners { partners })
}

async fn purge(call: Call, request: PurgePartner) -> Result<Changed<Planned>, Problem> {
    let wait = options::wait(&request.write)?;
    let view = current_view(&call).await?;

    let mut transaction = Transaction::default();
    for removal in view.operational.removals.values() {
        if removal.owner.name == request.name && removal.is_visible_to(&view, &call.caller.rights) {
            transaction.file_requests.push(FileRequest::Purge(removal.id));
        }
    }
    if transaction.file_requests.is_empty() {
        return Err(Problem::from_error(ProblemCode::NotFound, &Violation::NoKeptFiles));
    }

    if request.dry_run.dry_run {
        return plan::dry_run(&call, &call.caller, transaction).await;
    }

    let change = Change {
        transaction,
        request: call.fingerprint(&format!("purge partner {}", request.name)).await?,
        wait,
        secrets: Vec::new(),
        will_retry: false,
    };
    let changed = propose::commit_and_respond(&call, &call.caller, change).boxed().await?;
    Ok(changed.with(Planned::default()))
}
