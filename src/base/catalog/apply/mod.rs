//! The catalog's state machine. Applying a command is deterministic and always has an outcome.
//!
//! Each spec was validated before it was proposed. Apply checks what depends on the current state: authorization,
//! preconditions and `rules::integrity`.

mod approval;
mod budgets;
mod past_use;
mod removals;
mod revocations;
mod shares;
mod storage_moves;
mod suspensions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use argosy_model::catalog::history::{self, ChargedRevision, HistoryRetention, Record, RetentionClass};
use argosy_model::catalog::tables::change_requests::Person;
use argosy_model::catalog::tables::folder_holders::HolderOp;
use argosy_model::catalog::tables::handler_cursors::Creation;
use argosy_model::catalog::tables::totp_usage::TotpOp;
use argosy_model::catalog::tables::{LastUse, last_applied, migrations, operational, storage_files};
use argosy_model::catalog::{
    Account, Actor, AdminRole, Ban, Command, CredentialKind, Denial, EncodedCommand, EphemeralOp, JobId, JoinToken,
    Justification, Kind, Object, ObjectId, ObjectKey, OperationalOp, Outcome, Pausable, Rejection, Spec, Tombstones,
    TotpOwner, Transaction, View, Violation, actor_rights, codec, feature_level, inherit, limits,
};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use argosy_state_machine::{
    Applied, ApplyContext, Change, CodecError, RestoreError, StateMachine, StoredRow, TokenRedemption, interlaced,
};

use crate::rules::restricted::{restricted_dependent, restricted_target};
use crate::rules::{self, integrity};

/// The replicated catalog.
#[derive(Debug, Default)]
pub struct Catalog {
    view: View,
    history: HistoryRetention,
    /// The rows of the objects whose store does not retain them. The history copies earlier versions from here.
    rows: BTreeMap<ObjectKey, Arc<[u8]>>,
}

/// An object that a command puts, with its row.
pub(super) struct Put {
    pub object: Object<Spec>,
    row: Arc<[u8]>,
}

/// The objects that a command puts (`Some`) or deletes (`None`).
pub(super) type Touched = BTreeMap<ObjectKey, Option<Put>>;

/// Who is recorded as having made a change.
struct Author {
    name: String,
    from: Option<IpAddr>,
    /// Who may know the credentials that the change issues.
    person: Option<Person>,
    justification: Justification,
}

/// A command that has passed every check.
struct Prepared {
    next: View,
    touched: Touched,
    /// The changed rows that are not objects.
    rows: Vec<Change>,
}

impl StateMachine for Catalog {
    type Command = EncodedCommand;
    type Outcome = Outcome;
    type View = View;

    const MAX_FEATURE_LEVEL: u32 = feature_level::NEWEST;

    fn encode_command(command: &EncodedCommand) -> Vec<u8> {
        command.to_bytes()
    }

    fn decode_command(bytes: &[u8]) -> Result<EncodedCommand, CodecError> {
        EncodedCommand::from_bytes(bytes)
    }

    fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
        codec::encode(outcome)
    }

    fn decode_outcome(bytes: &[u8]) -> Result<Outcome, CodecError> {
        codec::decode("outcome", bytes)
    }

    fn is_disk_only(key: &[u8]) -> bool {
        key.starts_with(history::ROW_PREFIX) || key.starts_with(operational::STATE_PREFIX.as_bytes())
    }

    fn is_transient(command: &EncodedCommand) -> bool {
        let transaction = &command.transaction;
        let changes_objects = !transaction.puts.is_empty() || !transaction.deletes.is_empty();
        let changes_tables = !transaction.operational.is_empty() || !transaction.ephemeral_ops.is_empty();
        changes_tables && !changes_objects && transaction.decision.is_none()
    }

    fn restore(rows: &mut dyn Iterator<Item = StoredRow<'_>>) -> Result<Self, RestoreError> {
        let mut catalog = Self::default();
        for (key, row) in interlaced(rows) {
            if let Some((revision, index)) = history::parse_row_key(key) {
                catalog.history.restore(revision, index);
            } else if !(catalog.view.last_used.restore(key, row)?
                || catalog.view.ephemeral.restore(key, row)?
                || catalog.view.change_requests.restore(key, row)?
                || catalog.view.tenant_history.restore(key, row)?
                || catalog.view.operational.restore(key, row)?)
            {
                let key = codec::parse_row_key(key)?;
                let object = codec::decode_row(key.kind, row)?;
                if object.name != key.name {
                    return Err(CodecError {
                        item: "object row",
                        reason: format!("the row of {key} contains a different object"),
                    });
                }

                catalog.view.objects_mut(key.kind).store(&object, row);
                catalog.view.tenant_sizes.set(&key, &object.spec, row.len());
                catalog
                    .view
                    .revision_sums
                    .replace(key.kind, None, Some(object.revision));
                catalog.replace_row(&key, Some(row));
            }
        }

        let latest_of_tenants = catalog.view.tenant_history.latest_revision();
        catalog.view.deleted = Tombstones::starting_after(catalog.history.latest_revision().max(latest_of_tenants));
        Ok(catalog)
    }

    fn apply(&mut self, context: ApplyContext, command: &EncodedCommand) -> Applied<Outcome> {
        let transaction = &command.transaction;
        let result = match transaction.basis {
            Some(basis) if basis != self.view.basis_of(transaction) => Err(Violation::Outdated.into()),
            _ => self.try_apply(context.revision, command),
        };

        let (outcome, changes) = match result {
            Ok(applied) => applied,
            Err(rejection) => (Outcome::Rejected(rejection), Vec::new()),
        };
        Applied { outcome, changes }
    }

    /// Deletes the token's object. The history names `join@NODE` as the actor.
    fn redeem_join_token(&mut self, context: ApplyContext, redemption: TokenRedemption<'_>) -> Option<Vec<Change>> {
        let name = JoinToken::name(&redemption.token).ok()?;
        let at = UnixMillis(i64::try_from(redemption.now_ms).ok()?);
        if !self.view.join_tokens.get(&name)?.spec.is_valid(&self.view, at) {
            return None;
        }
        let command = Command {
            actor: Actor::Root {
                node: redemption.node.to_owned(),
                user: Some("join".to_owned()),
            },
            from: redemption.address,
            at,
            transaction: Transaction {
                deletes: vec![ObjectKey {
                    kind: Kind::JoinToken,
                    name,
                }],
                ..Transaction::default()
            },
        };
        Some(self.try_apply(context.revision, &command.encode()).ok()?.1)
    }

    fn view(&self, revision: u64) -> View {
        View {
            revision,
            ban_history_complete_after: self.history.bans_complete_after(),
            ..self.view.clone()
        }
    }
}

impl Catalog {
    /// Returns the outcome that `command` would have on `view`, without changing anything.
    pub fn dry_run(view: &View, command: &EncodedCommand) -> Outcome {
        let mut copy = Self {
            view: view.clone(),
            ..Self::default()
        };
        let result = copy.try_apply(view.revision + 1, command);
        result.map_or_else(Outcome::Rejected, |(outcome, _)| outcome)
    }

    /// Returns the objects that `command` would delete without naming them, except for join tokens that no longer work.
    pub fn implied_deletes(view: &View, command: &EncodedCommand) -> Vec<ObjectKey> {
        let Ok(prepared) = prepare(view, view.revision + 1, command, "") else {
            return Vec::new();
        };
        let mut keys = BTreeSet::from_iter(prepared.touched.into_keys());
        for key in command.transaction.keys() {
            keys.remove(&key);
        }
        for (name, token) in view.join_tokens.iter() {
            if !token.spec.is_valid(view, command.at) {
                keys.remove(&ObjectKey::new(Kind::JoinToken, name));
            }
        }
        keys.into_iter().collect()
    }

    /// Applies a command and returns the changed rows. On error the catalog is unchanged.
    fn try_apply(&mut self, revision: u64, command: &EncodedCommand) -> Result<(Outcome, Vec<Change>), Rejection> {
        if let Some(decision) = &command.transaction.decision {
            return Ok((Outcome::Applied, self.decide(revision, command, decision)?));
        }

        let name = command.actor.to_string();
        let options = &command.transaction.approval;
        let prepared = prepare(&self.view, revision, command, &name)?;

        let (is_administrator, may_override) = match &command.actor {
            Actor::Root { .. } => (options.is_from_socket, true),
            Actor::Administrator { .. } => (true, false),
            Actor::Session(session) => (!session.changes_own_password(&self.view, &command.transaction), false),
            Actor::Account { .. } => (false, false),
        };

        let needs_approval = is_administrator && rules::approval::is_required(&self.view, &prepared.next, command);
        if needs_approval && !(options.is_override && may_override && options.reason.is_some()) {
            return Ok((
                Outcome::Requested,
                self.store_request(revision, command, &prepared.next)?,
            ));
        }

        let justification = Justification {
            reason: options.reason.clone(),
            emergency_override: needs_approval,
            ..Justification::default()
        };
        let author = Author {
            name,
            from: command.from,
            person: approval::issuer(&self.view, command),
            justification,
        };

        approval::check_approvers(&self.view, &prepared, author.person.as_ref(), command)?;
        Ok((Outcome::Applied, self.commit(revision, command, &author, prepared)))
    }

    /// Makes a prepared command take effect, and returns the changed rows.
    fn commit(&mut self, revision: u64, command: &Command, author: &Author, prepared: Prepared) -> Vec<Change> {
        let Prepared {
            mut next,
            touched,
            rows: mut changes,
        } = prepared;

        changes.extend(approval::record_issuers(
            &self.view,
            &mut next,
            &touched,
            author.person.as_ref(),
            command,
        ));

        for (key, put) in &touched {
            let new = put.as_ref().map(|put| put.object.revision);
            next.revision_sums.replace(key.kind, self.view.revision_of(key), new);
        }

        let before = std::mem::replace(&mut self.view, next);
        for (key, _) in touched.iter().filter(|(_, put)| put.is_none()) {
            match before.tenant_of(key) {
                Some(tenant) => self.view.deleted.add_of_tenant(tenant, key.clone()),
                None => self.view.deleted.add(revision, key.clone()),
            }

            if key.kind == Kind::Account && self.view.last_used.contains_key(&key.name) {
                changes.push(self.view.last_used.delete(&key.name));
            }
            if key.kind == Kind::Tenant {
                changes.extend(approval::detach_requests(&mut self.view, &key.name));
            }
        }

        changes.extend(self.record_history(revision, command, author, &before, touched));
        changes.extend(self.record_usage(&command.transaction.last_used));
        changes
    }

    /// Updates [`Self::rows`] after the view has been changed, and returns the row that was there before.
    fn replace_row(&mut self, key: &ObjectKey, row: Option<&Arc<[u8]>>) -> Option<Arc<[u8]>> {
        match row {
            Some(_) if self.view.objects(key.kind).row(key.name.as_str()).is_some() => None,
            Some(row) => self.rows.insert(key.clone(), row.clone()),
            None => self.rows.remove(key),
        }
    }

    /// Returns the rows of the touched objects and of their history, and the removal of expired history rows.
    fn record_history(
        &mut self,
        revision: u64,
        command: &Command,
        author: &Author,
        before: &View,
        touched: Touched,
    ) -> Vec<Change> {
        let requested_deletes: BTreeSet<_> = command.transaction.deletes.iter().collect();
        let mut changes = Vec::with_capacity(touched.len());
        let is_charged = budgets::is_history_charged(before, &self.view, command, &touched);
        let is_below_owner = budgets::is_below_owner(before, command);
        let mut charged = ChargedRevision::default();

        for (position, (key, put)) in (0_u32..).zip(touched) {
            let (after, row) = put.map(|put| (put.object, put.row)).unzip();
            let previous_row = self.replace_row(&key, row.as_ref());
            let previous_row = previous_row.or_else(|| before.objects(key.kind).row(key.name.as_str()));

            let record = Record {
                revision,
                actor: author.name.clone(),
                from: author.from,
                justification: author.justification.clone(),
                at: command.at,
                before: before.object(&key),
                after,
                key,
            };

            // A change to an administrator by an administrator of tenants counts as self-service, because it can only
            // be a new password.
            let class = if record.key.kind == Kind::Administrator && budgets::actor_tenants(before, command).is_some() {
                RetentionClass::SelfService
            } else {
                record.retention_class(command, &requested_deletes)
            };
            let has_own_budget = (is_charged || is_below_owner) && class == RetentionClass::Regular;

            let history = Change {
                key: if has_own_budget {
                    history::row_key(revision, history::FIRST_TENANT_INDEX + position)
                } else {
                    self.history.add(&record, class)
                },
                value: Some(codec::encode_record(&record, previous_row.as_deref(), row.as_deref()).into()),
            };

            if is_charged {
                charged.add(budgets::tenants_of(before, &self.view, &record.key), &record, &history);
            } else if has_own_budget {
                charged.add(None, &record, &history);
            }

            let key = codec::row_key(&record.key);
            changes.push([history, Change { key, value: row }]);
        }

        let retention = self
            .view
            .tenant_history
            .advance(&mut self.history, before, revision, charged);
        interlaced(changes).flatten().chain(final_rows(retention)).collect()
    }

    /// Records the day on which each account was last used.
    fn record_usage(&mut self, last_used: &[(Name, u32)]) -> Vec<Change> {
        let mut changes = Vec::new();
        for (account, day) in last_used {
            let is_later = self.view.last_used.get(account).is_none_or(|last| last.0 < *day);
            if is_later && self.view.accounts.contains_key(account) {
                changes.push(self.view.last_used.put(account.clone(), LastUse(*day)));
            }
        }
        changes
    }
}

/// Checks `command` and performs it on a copy of `view`. `author` is recorded in the objects.
fn prepare(view: &View, revision: u64, command: &EncodedCommand, author: &str) -> Result<Prepared, Rejection> {
    authorize(view, command)?;
    check_limits(&command.transaction)?;
    check_preconditions(view, &command.transaction)?;

    // Cloning is cheap because the maps share their structure.
    let mut next = view.clone();
    let mut touched = change_objects(&mut next, revision, command, author);
    delete_revoked_by_reset(view, &mut next, command, &mut touched);
    delete_invalid_join_tokens(view, &mut next, command.at, &mut touched);
    delete_orphaned_totps(&mut next, &mut touched);

    // Check the tenant's boundary first, because the errors of the other rules tell which objects exist outside the
    // tenant.
    rules::tenants::check(view, &next, &touched)?;
    authorize_result(view, &next, command)?;
    if !budgets::is_below_owner(view, command) {
        rules::tenant_logins::check(view, &next, &touched)?;
    }

    revocations::check(view, command, &touched)?;
    integrity::check(&next, &touched)?;
    rules::partners::check(view, &next, &touched)?;
    integrity::check_new_names(view, &next, &touched)?;
    rules::folders::check(view, &next, &touched)?;
    rules::encryption::check(view, &next, &touched, &command.transaction)?;
    rules::as2::check(&next, &touched)?;
    rules::holds::check(view, &next, command, &touched)?;

    let ephemeral = change_ephemeral(&mut next, command, &touched)?;
    let operational = change_operational(view, &mut next, revision, command, &touched)?;
    let removals = removals::follow(view, &mut next, revision, command, &touched)?;
    let past_use = past_use::follow(view, &mut next, command, &touched)?;

    budgets::check_objects(view, &mut next, command, &touched)?;
    budgets::check_account_tables(&next, command)?;

    let mut records = last_applied::follow(view, &mut next, touched.keys(), revision, author);
    records.extend(last_applied::record(&mut next, &command.transaction));
    records.extend(past_use);
    records.extend(revocations::follow(view, &mut next, revision, command, &touched));

    let rows = final_rows(ephemeral.into_iter().chain(operational).chain(removals).chain(records));
    Ok(Prepared { next, touched, rows })
}

/// Returns only the final value of each row, which may have changed several times.
fn final_rows(changes: impl IntoIterator<Item = Change>) -> Vec<Change> {
    let rows = BTreeMap::from_iter(changes.into_iter().map(|row| (row.key, row.value)));
    rows.into_iter().map(|(key, value)| Change { key, value }).collect()
}

/// Performs the deletes and puts of `command` on `next`, and evicts excess automatic bans.
fn change_objects(next: &mut View, revision: u64, command: &EncodedCommand, author: &str) -> Touched {
    let mut touched = Touched::new();
    for key in &command.transaction.deletes {
        if next.objects_mut(key.kind).delete(key.name.as_str()) {
            touched.insert(key.clone(), None);
        }
    }

    let restored = removals::restored_ids(next, &command.transaction);
    for (name, spec, encoded) in interlaced(command.puts()) {
        let kind = spec.kind();
        let key = ObjectKey::new(kind, name);
        let object = Object {
            id: next
                .id_of(&key)
                .or_else(|| restored.get(&key).copied())
                .unwrap_or_else(|| ObjectId::new(&key, revision, command.at)),
            name: name.clone(),
            spec: spec.clone(),
            revision,
            changed_by: author.to_owned(),
            changed_at: command.at,
        };

        let row = codec::encode_row(&object, encoded);
        next.objects_mut(kind).store(&object, &row);
        touched.insert(key, Some(Put { object, row }));
    }

    if touched.keys().any(|key| key.kind == Kind::Ban) {
        for name in Ban::excess(&next.bans, revision) {
            next.bans.remove(&name);
            touched.insert(ObjectKey { kind: Kind::Ban, name }, None);
        }
    }

    touched
}

/// Deletes the second factors and API tokens that were created with a password that an administrator resets.
fn delete_revoked_by_reset(before: &View, next: &mut View, command: &Command, touched: &mut Touched) {
    // Users who set their own password have proved their second factor.
    let is_own_change = match &command.actor {
        Actor::Account { .. } => true,
        Actor::Session(session) => session.changes_own_password(before, &command.transaction),
        Actor::Root { .. } | Actor::Administrator { .. } => false,
    };
    if is_own_change {
        return;
    }

    for key in before.revoked_by_reset(&command.transaction) {
        if next.objects_mut(key.kind).delete(key.name.as_str()) {
            touched.insert(key, None);
        }
    }
}

/// Deletes the join tokens that have expired or whose issuer has lost access, so that restoring the issuer's access does
/// not make them valid again. Turning approval on deletes all, because a new node gets the cluster's keys.
fn delete_invalid_join_tokens(before: &View, next: &mut View, at: UnixMillis, touched: &mut Touched) {
    let is_relevant = |key: &ObjectKey| {
        matches!(
            key.kind,
            Kind::Administrator | Kind::ApiToken | Kind::JoinToken | Kind::IdentityProvider | Kind::Totp
        )
    };
    if before.join_tokens.is_empty() {
        return;
    }
    let starts_approval = !before.has_approval() && next.has_approval();
    if !starts_approval && !touched.keys().any(is_relevant) {
        return;
    }
    for (name, token) in before.join_tokens.iter() {
        // A token is invalid in `before` if the issuer's API token has expired, which this change may undo.
        if starts_approval || !token.spec.is_valid(before, at) || !token.spec.is_valid(next, at) {
            next.join_tokens.remove(name);
            let kind = Kind::JoinToken;
            let name = name.clone();
            touched.insert(ObjectKey { kind, name }, None);
        }
    }
}

/// Deletes the second factors of deleted users and providers, so that a new user of the same name does not inherit one.
fn delete_orphaned_totps(next: &mut View, touched: &mut Touched) {
    let deleted = touched.iter().filter(|(_, put)| put.is_none());
    let mut orphans = Vec::new();
    if !next.totps.is_empty() {
        for (key, _) in deleted {
            match key.kind {
                Kind::Account | Kind::Administrator => {
                    let owner = TotpOwner {
                        is_administrator: key.kind == Kind::Administrator,
                        provider: None,
                        name: key.name.clone(),
                    };
                    orphans.extend(owner.object_name());
                }
                Kind::IdentityProvider => {
                    let is_child =
                        |name: &&Name| TotpOwner::parse(name.as_str()).is_some_and(|owner| owner.parent() == *key);
                    orphans.extend(next.totps.keys().filter(is_child).cloned());
                }
                _ => {}
            }
        }
    }

    for name in orphans {
        if next.totps.remove(&name) {
            touched.insert(ObjectKey { kind: Kind::Totp, name }, None);
        }
    }
}

/// Changes locks and revoked web sessions, and returns the changed rows.
fn change_ephemeral(next: &mut View, command: &Command, touched: &Touched) -> Result<Vec<Change>, Rejection> {
    let mut changed = Vec::new();
    for operation in &command.transaction.ephemeral_ops {
        if let EphemeralOp::SignOut { revoked, .. } = operation
            && command.at < revoked.until
            && !budgets::has_room_for_sign_out(next, &revoked.account)
        {
            changed.extend(
                next.ephemeral
                    .sign_out_until(&revoked.account, revoked.until, command.at),
            );
        } else {
            changed.extend(next.ephemeral.apply(operation, command.at)?);
        }
    }

    if !changed.is_empty() {
        changed.extend(next.ephemeral.purge_expired(command.at, limits::PURGE_BATCH_SIZE));
    }

    for (key, _) in touched.iter().filter(|(_, put)| put.is_none()) {
        if matches!(key.kind, Kind::Account | Kind::IdentityProvider) {
            changed.extend(next.ephemeral.release_all(|account| account.object_key() == *key));
        }
        if key.kind == Kind::Account {
            changed.extend(next.ephemeral.remove_cutoff(&key.name));
        }
    }

    Ok(changed)
}

/// Changes the operational state, and returns the changed rows.
fn change_operational(
    before: &View,
    next: &mut View,
    revision: u64,
    command: &Command,
    touched: &Touched,
) -> Result<Vec<Change>, Rejection> {
    let mut changes = Vec::new();
    for (key, _) in touched.iter().filter(|(_, put)| put.is_none()) {
        changes.extend(next.operational.retire(JobId::of_object(key), revision));
    }

    for (key, put) in touched.iter().filter(|(key, _)| key.kind == Kind::EventHandler) {
        let handlers = &mut next.operational.handlers;
        let at = command.at;
        match put {
            Some(_) => handlers.create(&key.name, Creation { revision, at }, &mut changes),
            None => handlers.remove(&key.name, &mut changes),
        }
    }

    for (key, put) in touched.iter().filter(|(key, _)| key.kind == Kind::IdentityProvider) {
        if put.is_none() {
            let release = HolderOp::Release { user: None };
            next.operational.folder_holders.apply(&key.name, &release, &mut changes);
        }
    }

    for key in touched.keys().filter(|key| key.kind == Kind::Totp) {
        let id = next.totps.get(&key.name).map(|totp| totp.spec.id);
        next.operational.totp.follow(&key.name, id, &mut changes);
    }

    // Messages outlast the AS2 settings, so that restoring those neither admits a replay nor loses a receipt.
    for key in touched
        .keys()
        .filter(|key| key.kind == Kind::Partner && !next.partners.contains_key(&key.name))
    {
        next.operational
            .as2_messages
            .remove_partner(&key.name, command.at, &mut changes);
        if let Some(tenant) = before.tenant_of(key) {
            // Partners that this change has yet to remove still count as existing.
            let exists = |name: &Name| {
                next.partners.contains_key(name) || *name > key.name && before.partners.contains_key(name)
            };
            next.operational
                .as2_messages
                .merge_deleted(&tenant, exists, &mut changes);
        }
    }

    changes.extend(shares::follow(before, next, touched, &command.transaction, command.at));

    for key in touched.keys().filter(|key| key.kind == Kind::Storage) {
        changes.extend(storage_files::follow_storage(next, &key.name));
        changes.extend(migrations::follow_encryption(next, &key.name, revision));
        changes.extend(migrations::follow_storage(
            before, next, &key.name, revision, command.at,
        ));
    }

    storage_moves::follow(before, next, touched, &mut changes);
    changes.extend(suspensions::follow(before, next, touched, command.at));

    for operation in &command.transaction.operational {
        // The object may have been deleted after the change was proposed.
        let is_obsolete = match operation {
            OperationalOp::Files { storage, .. } => !next.storages.contains_key(storage),
            OperationalOp::FolderHolder { provider, .. } => !next.identity_providers.contains_key(provider),
            _ => false,
        };
        if is_obsolete {
            continue;
        }

        let operation = budgets::limit_dead_letters(next, operation)?;
        next.operational.apply(&operation, revision, command.at, &mut changes)?;
        budgets::trim_as2_messages(next, &operation, &mut changes);
    }

    storage_moves::check(next, touched, revision)?;
    Ok(changes)
}

fn authorize(view: &View, command: &Command) -> Result<(), Rejection> {
    authorize_role(view, command)?;
    match actor_rights(view, &command.actor, command.at) {
        Ok(rights) if rights.tenants.is_some() && !concerns_own_session(view, command) => {
            rules::tenants::authorize(view, &rights, &command.transaction)
        }
        _ => Ok(()),
    }
}

/// Returns whether a signed-in administrator only signs out or sets a new password.
fn concerns_own_session(view: &View, Command { actor, transaction, .. }: &Command) -> bool {
    matches!(actor, Actor::Session(session) if *transaction == session.sign_out() || session.changes_own_password(view, transaction))
}

fn authorize_role(view: &View, command: &Command) -> Result<(), Denial> {
    let transaction = &command.transaction;
    if !transaction.last_used.is_empty() && !matches!(command.actor, Actor::Root { .. }) {
        return Err(Denial::UsageReportByNonNode);
    }

    // An actor who may set a second factor may set its recovery codes in the same transaction.
    let is_part_of_put = |change: &OperationalOp| match change {
        OperationalOp::Totp {
            name,
            change: TotpOp::SetRecoveryCodes(_),
            ..
        } => transaction
            .puts
            .iter()
            .any(|(put, spec)| put == name && spec.kind() == Kind::Totp),
        _ => false,
    };

    if !transaction.operational.iter().all(is_part_of_put) && !matches!(command.actor, Actor::Root { .. }) {
        let rights = actor_rights(view, &command.actor, command.at).ok();
        let has = |role| {
            rights
                .as_ref()
                .is_some_and(|rights| rights.role >= rights.needed_for(role))
        };

        let is_allowed = |change: &OperationalOp| {
            if change.is_for_operators() {
                has(AdminRole::Operator)
            } else {
                has(AdminRole::Owner) && change.is_administrative()
            }
        };

        if !transaction.operational.iter().all(is_allowed) {
            return Err(Denial::OperationalChange);
        }
    }

    if let Actor::Account { name } = &command.actor {
        return authorize_account(view, name, transaction, command.at);
    }

    if let Actor::Session(session) = &command.actor {
        // A session can be revoked even while it is not valid, so that it never becomes valid again.
        if *transaction == session.sign_out() {
            return Ok(());
        }
        if session.changes_own_password(view, transaction) {
            return actor_rights(view, &command.actor, command.at).map(drop);
        }
    }

    let rights = actor_rights(view, &command.actor, command.at)?;
    let role = rights.role;
    if !transaction.ephemeral_ops.is_empty() && role < AdminRole::Operator {
        let actor = command.actor.to_string();
        return Err(Denial::EphemeralByViewer { actor });
    }

    // Operators may pause and resume transfers.
    let only_pauses = |name: &Name, spec: &Spec| match (spec, view.transfers.get(name)) {
        (Spec::Transfer(next), Some(current)) => {
            role >= AdminRole::Operator && current.spec.differs_only_in_pause(next)
        }
        _ => false,
    };

    let puts = transaction.puts.iter().filter(|(name, spec)| !only_pauses(name, spec));
    let puts = puts.map(|(name, spec)| (spec.kind(), name));
    let objects = puts.chain(transaction.deletes.iter().map(|key| (key.kind, &key.name)));
    let objects = objects.chain(transaction.applied.iter().map(|(key, _)| (key.kind, &key.name)));

    // Changing an administrator's second factor counts as changing the administrator.
    let mut kinds = objects.map(|(kind, name)| match kind {
        Kind::Totp if TotpOwner::parse(name.as_str()).is_some_and(|owner| owner.is_administrator) => {
            Kind::Administrator
        }
        _ => kind,
    });

    match kinds.find(|kind| !rights.may_write(*kind)) {
        Some(kind) if rights.tenants.is_some() && !kind.metadata().allows_tenant => {
            Err(Denial::ClosedToTenants { kind })
        }
        Some(kind) => Err(Denial::RoleTooLow {
            kind,
            needed: rights.needed_for(kind.metadata().write_role),
            actor: command.actor.to_string(),
            role,
        }),
        None if role < AdminRole::Owner && rights.tenants.is_none() => check_routes_unchanged(view, transaction),
        None => Ok(()),
    }
}

/// Checks that `transaction` changes no outgoing folder and no AS2 settings, nor the tenant that limits those.
fn check_routes_unchanged(view: &View, transaction: &Transaction) -> Result<(), Denial> {
    let denial = |name: &Name| Denial::As2ByOperator { partner: name.clone() };
    for (name, spec) in &transaction.puts {
        let Spec::Partner(partner) = spec else { continue };
        let folder = view
            .partners
            .get(name)
            .and_then(|old| old.spec.outgoing_folder.as_ref());
        if folder != partner.outgoing_folder.as_ref() {
            return Err(Denial::OutgoingFolderByOperator { partner: name.clone() });
        }

        let moves = view
            .partners
            .get(name)
            .is_some_and(|old| old.spec.tenant != partner.tenant);
        if partner.as2.as_ref() != view.as2_settings(name) || moves && partner.as2.is_some() {
            return Err(denial(name));
        }
    }
    for key in &transaction.deletes {
        if key.kind == Kind::Partner && view.as2_settings(&key.name).is_some() {
            return Err(denial(&key.name));
        }
    }
    Ok(())
}

/// Authorizes what an administrator's command leads to, which the kinds of its objects do not show.
fn authorize_result(before: &View, next: &View, command: &Command) -> Result<(), Denial> {
    if let Actor::Session(session) = &command.actor
        && session.user.totp(next) != session.user.totp(before)
        && session.user.rights(next, command.at).is_ok()
    {
        return Err(Denial::OwnSecondFactor);
    }

    let is_for_tenants = match actor_rights(before, &command.actor, command.at) {
        Ok(rights) if rights.role < AdminRole::Owner => rights.tenants.is_some(),
        _ => return Ok(()),
    };
    rules::partners::authorize_operator(before, next, &command.transaction, is_for_tenants)?;

    let puts = command.transaction.puts.iter().filter_map(|(name, spec)| {
        let key = ObjectKey {
            kind: spec.kind(),
            name: name.clone(),
        };
        before
            .object(&key)
            .is_none_or(|object| object.spec != *spec)
            .then_some(key)
    });

    if let Some((key, target)) = restricted_dependent(
        before,
        puts.chain(command.transaction.deletes.iter().cloned()),
        is_for_tenants,
    ) {
        return Err(Denial::Restricted { key, target });
    }

    for (name, spec) in &command.transaction.puts {
        let was_for_administrators = || {
            before
                .bans
                .get(name)
                .is_some_and(|ban| ban.spec.blocks_administrators() && !ban.spec.automatic)
        };
        if matches!(spec, Spec::Ban(ban) if ban.blocks_administrators() || was_for_administrators()) {
            return Err(Denial::AdministratorBan { ban: name.clone() });
        }

        let Some(target) = restricted_target(next, name, spec, is_for_tenants) else {
            continue;
        };
        let key = ObjectKey {
            kind: spec.kind(),
            name: name.clone(),
        };

        // Allow no change other than disabling an account. Any other could let the operator log in, or widen the
        // access.
        let mut allowed = before.object(&key).map(|object| object.spec);
        if let (Some(Spec::Account(old)), Spec::Account(new)) = (&mut allowed, spec) {
            old.enabled &= new.enabled;
        }
        if allowed.as_ref() != Some(spec) {
            return Err(Denial::Restricted { key, target });
        }
    }

    Ok(())
}

/// An account may change its own unlocked credentials, or its own locks and web sessions.
fn authorize_account(view: &View, id: &AccountId, transaction: &Transaction, at: UnixMillis) -> Result<(), Denial> {
    let name = &id.name;
    let account = id.name.clone();
    let key = id.object_key();

    let current = id.local_name().and_then(|name| view.accounts.get(name));
    let enabled = match &id.provider {
        Some(provider) => view.identity_providers.get(provider).map(|object| object.spec.enabled),
        None => current.as_ref().map(|object| view.is_account_enabled(&object.spec)),
    };

    // Allow a disabled account to sign out, because that session must not return when the account is enabled.
    let is_sign_out = matches!(transaction.ephemeral_ops[..], [EphemeralOp::SignOut { .. }]);
    match enabled {
        None => return Err(Denial::ActorDeleted { key }),
        Some(false) if !is_sign_out => return Err(Denial::ActorDisabled { key }),
        Some(_) => {}
    }

    if !transaction.ephemeral_ops.is_empty() {
        let only_ephemeral = transaction.puts.is_empty() && transaction.deletes.is_empty();
        let all_own = transaction
            .ephemeral_ops
            .iter()
            .all(|operation| operation.account() == id);
        return (only_ephemeral && all_own)
            .then_some(())
            .ok_or(Denial::EphemeralOfOthers { account });
    }

    let Some(before) = current.as_ref().map(|object| &object.spec) else {
        return Err(Denial::NotSelfService { account });
    };
    let [(put, Spec::Account(spec))] = transaction.puts.as_slice() else {
        return Err(Denial::NotSelfService { account });
    };

    let with_old_credentials = Account {
        password: before.password.clone(),
        password_state: before.password_state.clone(),
        keys: before.keys.clone(),
        self_added_keys: before.self_added_keys.clone(),
        tokens: before.tokens.clone(),
        // An account may use up its invitation, but not create one.
        invitation: spec.invitation.clone().or_else(|| before.invitation.clone()),
        ..spec.clone()
    };
    if put != name || with_old_credentials != *before || !transaction.deletes.is_empty() {
        return Err(Denial::NotSelfService { account });
    }

    // A password that must be changed can be changed even if it is locked.
    let must_change = before
        .password_state
        .requires_change(inherit::password_rules(view, before).max_age, at);
    let password_changed = (&spec.password, &spec.password_state) != (&before.password, &before.password_state);

    // A reset revokes keys and tokens even if they are locked.
    let mut reset = before.clone();
    if spec.ends_password_of(before) {
        reset.revoke_created(before);
    }

    for (credential, changed) in [
        (CredentialKind::Password, password_changed && !must_change),
        (
            CredentialKind::Keys,
            spec.keys != before.keys && spec.keys != reset.keys,
        ),
        (
            CredentialKind::Tokens,
            spec.tokens != before.tokens && spec.tokens != reset.tokens,
        ),
    ] {
        if changed && before.locked_credentials.contains(&credential) {
            return Err(Denial::CredentialLocked { account, credential });
        }
    }

    if spec.keys.len() > limits::MAX_KEYS || spec.tokens.len() > limits::MAX_TOKENS {
        return Err(Denial::TooManyCredentials { account });
    }

    Ok(())
}

fn check_limits(transaction: &Transaction) -> Result<(), Violation> {
    let steps = transaction.puts.len() + transaction.deletes.len();
    if steps > limits::MAX_TRANSACTION_STEPS {
        return Err(Violation::TooManySteps { steps });
    }
    if transaction.last_used.len() > limits::MAX_USAGE_REPORT_ACCOUNTS {
        return Err(Violation::UsageReportTooLarge);
    }
    if transaction.ephemeral_ops.len() > limits::MAX_EPHEMERAL_OPS {
        return Err(Violation::TooManyEphemeralOps);
    }
    if transaction.operational.len() > limits::MAX_OPERATIONAL_OPS {
        return Err(Violation::JobStateTooLarge);
    }
    let mut keys = BTreeSet::new();
    match transaction.keys().find_map(|key| keys.replace(key)) {
        Some(key) => Err(Violation::DuplicateKey { key }),
        None => Ok(()),
    }
}

fn check_preconditions(view: &View, transaction: &Transaction) -> Result<(), Rejection> {
    for (key, expected) in &transaction.expected {
        let current = view.revision_of(key);
        if !expected.is_met_by(current) {
            let key = key.clone();
            return Err(Rejection::PreconditionFailed { key, current });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
