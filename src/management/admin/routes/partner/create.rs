//! `POST /api/v1/partners/NAME/onboarding`: creates a partner and its objects in one change.

use std::io::ErrorKind;
use std::sync::Arc;

use argosy_api::changes::Changed;
use argosy_api::diagnostics::{StorageTest, StorageTestOptions, Unpinned};
use argosy_api::kinds::account;
use argosy_api::onboarding::{Answers, LoginMethod, OnboardPartner, Onboarded, generate_password};
use argosy_api::partners::Check;
use argosy_api::{Problem, ProblemCode, field};
use argosy_model::catalog::{
    Account, Kind, Object, ObjectKey, Partner, Precondition, Spec, Storage, StoragePath, Transaction, View,
};
use argosy_model::ids::Name;
use argosy_partners::blueprint::{self, Blueprint, Draft, NewObject};
use argosy_partners::{our_side, sheet};
use argosy_util::error::Message;
use futures_util::FutureExt;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::our_server;
use crate::changes::build::{DesiredSpec, add_puts, build};
use crate::changes::partner_folders::{PartnerFolders, until};
use crate::changes::plan;
use crate::changes::planning::confirm_view;
use crate::changes::propose::{self, Change};
use crate::limits;
use crate::request::dispatch::{Call, Route, change_route, run_to_completion};
use crate::request::options::{self, find, find_account};
use crate::routes::accounts::invitation::{self, PreparedInvitation};
use crate::routes::monitoring::diagnostics::run_storage_test;

pub(super) fn routes() -> Vec<Route> {
    vec![change_route(onboard).optimistic()]
}

async fn onboard(call: Call, request: OnboardPartner) -> Result<Changed<Onboarded>, Problem> {
    // The folders must be created even if the client disconnects.
    run_to_completion(derive_and_create(call, request).boxed()).await
}

async fn derive_and_create(call: Call, request: OnboardPartner) -> Result<Changed<Onboarded>, Problem> {
    let view = call.view();
    let blueprint = blueprint::derive(&view, &call.caller.rights, &request.name, &request.answers)?;
    let result = create(&call, &view, &request, blueprint).boxed().await;
    result.map_err(|problem| blueprint::point_at_answer(problem, &request.name, &request.answers))
}

async fn create(
    call: &Call,
    view: &View,
    request: &OnboardPartner,
    mut blueprint: Blueprint,
) -> Result<Changed<Onboarded>, Problem> {
    let mut password = None;
    if blueprint.login == Some(LoginMethod::Password) {
        let keys = Vec::from_iter(blueprint.created.iter().map(NewObject::key));
        let names = Vec::from_iter(keys.iter().map(|key| key.name.as_str()));
        let settings = call.node.view().settings();
        password = Some(generate_password(&settings.passwords, &names).map_err(Problem::internal)?);
    }

    let mut transaction = to_transaction(call, view, &blueprint, password.as_deref())
        .boxed()
        .await?;
    if let Some(folder) = &blueprint.default_folder {
        check_empty(call, view, &transaction, folder).boxed().await?;
    }
    if let Some(folder) = &blueprint.account_folder {
        check_unused(call, view, &transaction, folder).boxed().await?;
    }

    check_existing(call, view, &transaction, &blueprint).boxed().await?;

    let verified = verify_server(call, &transaction).boxed().await?;
    let mut invitation = None;
    if blueprint.login == Some(LoginMethod::Invitation) {
        invitation = add_invitation(call, view, &mut transaction, &request.answers)?;
    }
    let is_repeated = transaction.keys().all(|key| view.contains(key.kind, &key.name));
    let folders = PartnerFolders::of(view, &transaction, &|_| true);
    if !is_repeated {
        let held = hold_earlier_files(call, &mut transaction, &blueprint, &request.answers)
            .boxed()
            .await?;
        blueprint.warnings.extend(held);
    }
    blueprint.warnings.extend(dead_ends(view, &transaction, &request.name)?);

    for (name, spec) in &transaction.puts {
        if let Spec::PgpKey(key) = spec
            && key.private_key.is_none()
        {
            let fingerprint = &key.fingerprint;
            let sentence =
                format!("The OpenPGP key {name} has the fingerprint {fingerprint}; confirm it with the partner.");
            blueprint.summary.push(sentence);
        }
    }

    let host = request.query.host.as_deref();
    let mut details = Onboarded {
        summary: blueprint.summary,
        presented_host_key: verified.unpinned_host_key,
        presented_certificate: verified.unpinned_certificate,
        ..Onboarded::default()
    };
    if request.dry_run.dry_run {
        let planned = plan::dry_run(call, &call.caller, transaction.clone()).await?;
        let after = with_puts(&call.node.view(), &transaction)?;
        let mut warnings = blueprint.warnings;
        warnings.extend(sheet::of(&after, &request.name, host)?.warnings);
        details.planned = planned.details;
        return Ok(Changed {
            revision: planned.revision,
            warnings,
            details,
            ..Changed::default()
        });
    }
    if let Some(unpinned) = details.unpinned() {
        return Err(needs_pin(&unpinned));
    }

    let account = new_account(&transaction).map(|(name, account)| (name.clone(), account.clone()));
    details.account = blueprint.login.and(account.as_ref()).map(|(name, _)| name.clone());
    let change = Change {
        transaction,
        request: call.fingerprint(&format!("onboard {}", request.name)).await?,
        wait: options::wait(&request.write)?,
        secrets: Vec::new(),
        will_retry: false,
    };
    let mut changed = match propose::commit_and_respond(call, &call.caller, change).boxed().await {
        Ok(changed) => changed,
        Err(mut problem) => {
            if let Some((name, account)) = &account
                && is_requested(call, &problem, account).await
            {
                let secret = password.or(invitation.map(|invitation| invitation.url));
                problem = problem.with_pending_secret(name, secret.as_deref());
            }

            if problem.code == ProblemCode::ApprovalPending {
                let hints = Vec::from_iter(problem.hint.take().into_iter().chain(blueprint.warnings));
                problem = problem.with_hint(hints.join("; "));
            }
            return Err(problem);
        }
    };
    // The partner exists now, so no later failure may hide its password.
    let _ = call.node.applied(changed.revision, limits::READ_DEADLINE).await;
    changed.warnings.extend(blueprint.warnings);
    if is_repeated {
        // The first attempt may have ended before it created them.
        changed.warnings.extend(folders.create(call).boxed().await);
    }
    for folder in blueprint.server_source.iter().chain(&blueprint.server_destination) {
        changed
            .warnings
            .extend(our_server::create_folder(call, folder).boxed().await);
    }

    let after = call.node.view();
    if let Some((name, account)) = &account
        && let Some(stored) = after.accounts.get(name)
        && has_same_secret(&stored.spec, account)
    {
        details.password = password;
        if let Some(invitation) = invitation {
            details.invitation = Some(invitation::send(call, &call.view(), &stored, invitation).boxed().await);
        }
    }
    details.sheet = sheet::of(&after, &request.name, host).ok();
    Ok(changed.with(details))
}

/// Pauses each new transfer whose source may have files for another partner, because a warning would come after their
/// delivery. Returns what the administrator must do.
async fn hold_earlier_files(
    call: &Call,
    transaction: &mut Transaction,
    blueprint: &Blueprint,
    answers: &Answers,
) -> Result<Vec<String>, Problem> {
    let view = call.view();
    let folders = PartnerFolders::of(&view, transaction, &|_| true);

    // The catalog decides whether the caller may look into the folders. The commit reports and audits a refusal.
    let may_examine = plan::preview(call, &call.caller, transaction.clone())
        .boxed()
        .await
        .is_ok();
    let mut occupied = Vec::new();
    if may_examine {
        occupied = folders.occupied(call).boxed().await;
    }

    let server_source = blueprint.server_source.as_ref();
    let mut is_server_empty = false;
    if let Some(server) = &answers.our_server {
        is_server_empty = our_server::examine(call, transaction, server, server_source)
            .boxed()
            .await?;
    }

    let mut warnings = Vec::new();
    for (name, spec) in &mut transaction.puts {
        let Spec::Transfer(transfer) = spec else { continue };
        let key = ObjectKey::new(Kind::Transfer, name);
        let source = StoragePath::new(transfer.source.storage.name(), &transfer.source.path);

        let may_have_files = if Some(&source) == server_source {
            !is_server_empty || source.path != transfer.source.fixed_path()
        } else if may_examine && folders.contains(&source) {
            occupied.iter().any(|found| found.key == key)
        } else {
            // Any other new storage is the partner's own server.
            view.contains(Kind::Storage, &source.storage)
        };
        let is_own = Some(&source) == blueprint.existing_uploads.as_ref();
        if may_have_files && is_own && !answers.deliver_waiting {
            transfer.paused = true;
            warnings.push(format!(
                "{key} starts paused, because {source} may have files that were already processed; remove those, and \
                 run `argosy transfer resume {name}`"
            ));
        } else if may_have_files && !is_own {
            transfer.paused = true;
            warnings.push(format!(
                "{key} starts paused, because {source} may have undelivered files of an earlier partner; remove any \
                 that this partner must not get, and run `argosy transfer resume {name}`"
            ));
        }
    }
    Ok(warnings)
}

/// Returns a warning for each folder at which the routes of `partner` would end without reaching our side.
fn dead_ends(view: &View, transaction: &Transaction, partner: &Name) -> Result<Vec<String>, Problem> {
    let after = Arc::new(with_puts(view, transaction)?);
    let partner = find(&after.partners, partner)?;

    let checks = our_side::check_dead_ends(&after, &partner).into_iter();
    Ok(Vec::from_iter(checks.map(|Check { detail, hint, .. }| {
        Message { detail, hint }.to_string()
    })))
}

/// Builds the objects, on the condition that the new ones are absent and the others are as in `view`.
async fn to_transaction(
    call: &Call,
    view: &View,
    blueprint: &Blueprint,
    password: Option<&str>,
) -> Result<Transaction, Problem> {
    let mut transaction = Transaction::default();
    let mut objects = Vec::new();
    for object in &blueprint.created {
        let key = object.key();
        let mut spec = object.to_request();
        if matches!(object.draft, Draft::Account(..)) && password.is_some() {
            spec[field!(account::Input, password)] = json!(password);
        }

        transaction.expected.push((key.clone(), Precondition::Absent));
        objects.push((key, DesiredSpec::Full(spec), object.spec_path()));
    }

    for (key, patch) in &blueprint.patched {
        if let Value::Object(patch) = patch
            && let Some(revision) = view.revision_of(key)
        {
            transaction
                .expected
                .push((key.clone(), Precondition::Revision(revision)));
            objects.push((
                key.clone(),
                DesiredSpec::Patch(patch.clone()),
                blueprint::spec_path(key),
            ));
        }
    }

    for (key, ..) in &objects {
        call.caller.require_write(key.kind)?;
    }

    let built = build(call, &call.caller, objects, false).await;
    // An object whose name is taken was built as a change to the existing one, which explains the failure.
    if built.is_err()
        && let Some(key) = blueprint
            .created
            .iter()
            .map(NewObject::key)
            .find(|key| view.contains(key.kind, &key.name))
    {
        let problem = Problem::new(ProblemCode::PreconditionFailed, format!("{key} already exists"));
        return Err(problem.with_object(key).with_exists(true));
    }

    add_puts(&mut transaction, built?);
    Ok(transaction)
}

/// Rejects a default `folder` in which the partner would get files. They may be those of an earlier one of its name.
async fn check_empty(call: &Call, view: &View, transaction: &Transaction, folder: &StoragePath) -> Result<(), Problem> {
    let folders = PartnerFolders::added_by(view, transaction).within(folder);
    let occupied = folders.occupied(call).boxed().await;
    if occupied.is_empty() {
        return Ok(());
    }
    // The catalog decides whether the caller may know that.
    plan::preview(call, &call.caller, transaction.clone()).boxed().await?;
    let reason = Message::hinted(
        format!("is needed, because {folder} already has files, or cannot be listed"),
        format!(
            "choose another folder; if the files are meant for this partner, give {} as its folder and adopt them (`--adopt-files`)",
            folder.path
        ),
    );
    Err(Problem::invalid("folder", reason))
}

/// Rejects a `folder` in the home of our account that has other content, which would go when the partner is deleted.
async fn check_unused(
    call: &Call,
    view: &View,
    transaction: &Transaction,
    folder: &StoragePath,
) -> Result<(), Problem> {
    let Some(files) = &call.files else { return Ok(()) };
    if view.partner_at(folder).is_some() {
        return Ok(());
    }

    let listing = files.list(
        find(&view.storages, &folder.storage)?,
        folder.path.clone(),
        String::new(),
    );
    match until(Instant::now() + limits::FOLDER_DEADLINE, listing).await {
        Ok(listing) if listing.entries.is_empty() => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        _ => {}
    }

    // The catalog decides whether the caller may know that.
    plan::preview(call, &call.caller, transaction.clone()).boxed().await?;
    let reason = Message::hinted(
        format!("already has something in {folder}, or that cannot be listed"),
        "rename that folder, or choose another name for the partner",
    );
    Err(Problem::invalid("our_account", reason))
}

/// Rejects a folder that an existing login does not have, because its route would never see a file.
async fn check_existing(
    call: &Call,
    view: &View,
    transaction: &Transaction,
    blueprint: &Blueprint,
) -> Result<(), Problem> {
    let Some(files) = &call.files else { return Ok(()) };
    let deadline = Instant::now() + limits::FOLDER_DEADLINE;

    for (answer, folder) in [
        ("upload_folder", &blueprint.existing_uploads),
        ("download_folder", &blueprint.existing_downloads),
    ] {
        let Some(folder) = folder else { continue };
        let listing = files.list(
            find(&view.storages, &folder.storage)?,
            folder.path.clone(),
            String::new(),
        );

        if until(deadline, listing)
            .await
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            // The catalog decides whether the caller may know that.
            plan::preview(call, &call.caller, transaction.clone()).boxed().await?;
            let reason = Message::hinted(format!("is {folder}, which does not exist"), "correct it, or create it");
            return Err(Problem::invalid(answer, reason));
        }
    }
    Ok(())
}

fn needs_pin(unpinned: &Unpinned) -> Problem {
    let (answer, remark) = match unpinned {
        Unpinned::HostKey(_) => ("host_key", ""),
        Unpinned::Certificate(_) => ("pinned_certificate", " and no trusted CA verifies it"),
    };
    let reason = Message::hinted(
        format!("is needed: the server presents {}{remark}", unpinned.fingerprint()),
        "confirm this fingerprint with the partner, and then give it",
    );
    Problem::invalid(answer, reason)
}

/// Returns whether `partner` gets an AS2 URL with TLS, and no pin for it.
fn has_new_as2_server(view: &View, name: &Name, partner: &Partner) -> bool {
    let Some(as2) = &partner.as2 else {
        return false;
    };
    let is_known = view.as2_settings(name).is_some_and(|known| known.url == as2.url);
    !is_known && as2.url.as_ref().is_some_and(|url| url.is_https()) && as2.tls.pinned_certificates.is_empty()
}

/// Describes the AS2 server of `partner` as a storage, which is reached and verified in the same way.
fn as2_server(partner: &Object<Partner>) -> Result<Arc<Object<Storage>>, Problem> {
    let invalid = |reason: String| Problem::invalid("spec.as2.url", reason);
    let as2 = partner
        .spec
        .as2
        .as_ref()
        .ok_or_else(|| invalid("is needed".to_owned()))?;

    let spec = json!({
        "type": "http",
        "tenant": partner.spec.tenant,
        "url": as2.url,
        "tls": { "ca_certificates": as2.tls.ca_certificates },
        "gateways": as2.gateways,
        "allow_private_network": as2.allow_private_network,
        "timeout": "10s",
    });

    Ok(Arc::new(Object {
        id: partner.id,
        name: partner.name.clone(),
        spec: serde_json::from_value(spec).map_err(|error| invalid(error.to_string()))?,
        revision: partner.revision,
        changed_by: partner.changed_by.clone(),
        changed_at: partner.changed_at,
    }))
}

/// Finds the host key or untrusted certificate that a new server presents, if none is pinned. No credential is sent to it.
async fn verify_server(call: &Call, transaction: &Transaction) -> Result<StorageTest, Problem> {
    let unpinned = transaction.puts.iter().find(|(name, spec)| match spec {
        Spec::Storage(storage) => storage.partner.is_some() && storage.pins().is_some_and(|pins| pins.is_empty()),
        Spec::Partner(partner) => has_new_as2_server(&call.node.view(), name, partner),
        _ => false,
    });
    let Some((name, spec)) = unpinned else {
        return Ok(StorageTest::default());
    };

    // The catalog decides whether the caller may connect there.
    confirm_view(call).await?;
    let preview = plan::preview(call, &call.caller, transaction.clone()).await?;
    let [_, after] = preview.change.visible();
    let storage = match spec {
        Spec::Partner(_) => as2_server(&*find(&after.partners, name)?)?,
        _ => find(&after.storages, name)?,
    };

    let needs_host_key = storage.spec.sftp().is_some();
    let options = StorageTestOptions {
        verify_only: true,
        ..StorageTestOptions::default()
    };
    let test = run_storage_test(call, storage, options).await;
    // A CA may verify a TLS server that cannot be reached yet.
    if !needs_host_key || test.unpinned_host_key.is_some() {
        return Ok(test);
    }
    let reason = Message::hinted(
        format!(
            "could not be read from the server: {}",
            test.report.error.unwrap_or_default()
        ),
        test.report
            .hint
            .unwrap_or_else(|| "check the URL, or give the fingerprint that the partner has sent".to_owned()),
    );
    Err(Problem::invalid("host_key", reason))
}

/// Gives the new account an invitation, so that it needs no second change and no second approval.
fn add_invitation(
    call: &Call,
    view: &View,
    transaction: &mut Transaction,
    answers: &Answers,
) -> Result<Option<PreparedInvitation>, Problem> {
    let after = with_puts(view, transaction)?;
    for (name, spec) in &mut transaction.puts {
        if let Spec::Account(account) = spec
            && account.partner.is_some()
        {
            let options = answers.invitation.clone().unwrap_or_default();
            let prepared = PreparedInvitation::new(call, &after, &find_account(&after, name)?, options);
            let prepared = prepared.map_err(|problem| problem.with_field("login"))?;
            account.invitation = Some(prepared.stored.clone());
            return Ok(Some(prepared));
        }
    }
    Ok(None)
}

fn with_puts(view: &View, transaction: &Transaction) -> Result<View, Problem> {
    let mut after = view.clone();
    for (name, spec) in &transaction.puts {
        after
            .substitute(&ObjectKey::new(spec.kind(), name), Some(spec.clone()))
            .map_err(Problem::internal)?;
    }
    Ok(after)
}

fn new_account(transaction: &Transaction) -> Option<(&Name, &Account)> {
    for (name, spec) in &transaction.puts {
        if let Spec::Account(account) = spec
            && account.partner.is_some()
        {
            return Some((name, account));
        }
    }
    None
}

/// A repeated request generates a second password or invitation, which is never stored.
fn has_same_secret(stored: &Account, built: &Account) -> bool {
    stored.password == built.password && stored.invitation == built.invitation
}

/// Returns whether `problem` reports a change request that has the secret of `account`.
async fn is_requested(call: &Call, problem: &Problem, account: &Account) -> bool {
    let Some(id) = problem.members.change_request else {
        return false;
    };
    let _ = call.node.applied(id, limits::READ_DEADLINE).await;
    let view = call.node.view();
    let Some(command) = view.change_requests.all.get(&id).and_then(|request| request.command()) else {
        return false;
    };
    new_account(&command.transaction).is_some_and(|(_, stored)| has_same_secret(stored, account))
}
