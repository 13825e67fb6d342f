//! Examines and prepares the server or share of ours at which a new route ends.

use std::io::ErrorKind;

use argosy_api::Problem;
use argosy_api::diagnostics::StorageTestOptions;
use argosy_model::catalog::{StoragePath, Transaction};
use argosy_model::ids::Name;
use argosy_util::error::Message;
use tokio::time::Instant;

use crate::changes::partner_folders::{try_to_create, until};
use crate::changes::plan;
use crate::changes::planning::confirm_view;
use crate::limits;
use crate::request::dispatch::Call;
use crate::request::options::find;
use crate::routes::monitoring::diagnostics::run_storage_test;

/// Logs in to `server` if `transaction` adds it, and returns whether the folder `source` there is known to have no files.
///
/// # Errors
/// Fails if a new server does not work. Unlike a partner's, it has no reason not to work yet.
pub(super) async fn examine(
    call: &Call,
    transaction: &Transaction,
    server: &Name,
    source: Option<&StoragePath>,
) -> Result<bool, Problem> {
    // The catalog decides whether the caller may connect there. The commit reports and audits a refusal.
    confirm_view(call).await?;
    let Ok(preview) = plan::preview(call, &call.caller, transaction.clone()).await else {
        return Ok(false);
    };
    let [before, after] = preview.change.visible();
    let storage = find(&after.storages, server)?;

    if !before.storages.contains_key(server) {
        let options = StorageTestOptions {
            verify_only: preview.needs_approval,
            ..StorageTestOptions::default()
        };
        let test = run_storage_test(call, storage.clone(), options).await;

        if let Some(unpinned) = test.unpinned() {
            let reason = Message::hinted(
                format!("is needed: the server presents {}", unpinned.fingerprint()),
                "compare this fingerprint with the server's own, and then give it",
            );
            return Err(Problem::invalid("our_server_fingerprint", reason));
        }
        if preview.needs_approval {
            return Ok(false);
        }
        if test.login_refused {
            let reason = Message::hinted(
                "does not let us log in",
                r"check the password and the user name; a domain user is DOMAIN\user",
            );
            return Err(Problem::invalid("our_password", reason));
        }
        if let Some(failure) = test.report.failure() {
            return Err(Problem::invalid(
                "our_server_url",
                Message::caused("cannot be used", &failure),
            ));
        }
    }

    let Some((files, source)) = call.files.as_deref().zip(source) else {
        return Ok(false);
    };
    let listing = files.list(storage, source.path.clone(), String::new());
    Ok(match until(Instant::now() + limits::FOLDER_DEADLINE, listing).await {
        Ok(listing) => listing.entries.iter().all(|entry| entry.size.is_none()),
        Err(error) => error.kind() == ErrorKind::NotFound,
    })
}

/// Creates `folder` once the change is committed, and returns the failure if there is one.
pub(super) async fn create_folder(call: &Call, folder: &StoragePath) -> Option<String> {
    let storage = call.node.view().storages.get(&folder.storage)?.clone();
    let deadline = Instant::now() + limits::FOLDER_DEADLINE;
    try_to_create(call.files.clone()?, storage, folder.clone(), deadline).await
}
