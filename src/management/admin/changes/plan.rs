//! Computes the effects of a transaction, for dry runs and rollbacks.
//!
//! The catalog itself validates a dry run, on a copy of the current state.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::changes::{Action, Changed, Plan, Planned};
use argosy_catalog::Catalog;
use argosy_model::catalog::{ApprovalOptions, Kind, ObjectKey, Outcome, Transaction, View};
use argosy_util::crypto::sha256;
use futures_util::FutureExt;

use super::new_homes::NewHomes;
use super::partner_folders::PartnerFolders;
use super::{consequences, hazards, propose};
use crate::AdminApi;
use crate::changes::diff;
use crate::security::authn::Caller;

/// Returns the effect that `transaction` would have on each object that it puts or deletes.
pub fn of(view: &View, transaction: &Transaction) -> Plan {
    let mut after: BTreeMap<_, _> = transaction.deletes.iter().map(|key| (key.clone(), None)).collect();
    for (name, spec) in &transaction.puts {
        let kind = spec.kind();
        let name = name.clone();
        after.insert(ObjectKey { kind, name }, Some(spec));
    }
    let mut plan = Plan::default();
    plan.counts
        .extend([Action::Create, Action::Update, Action::Delete, Action::Unchanged].map(|action| (action, 0)));
    for (key, after) in after {
        let before = view.object(&key).map(|object| object.spec);
        let change = diff::between(key, before.as_ref(), after);
        *plan.counts.entry(change.action).or_default() += 1;
        plan.changes.push(change);
    }
    plan
}

/// What a transaction would lead to, as far as the caller may see it.
pub struct Preview {
    /// The objects before it.
    pub before: Arc<View>,
    /// The objects after it.
    pub after: Arc<View>,
    /// Whether it would be stored as a change request.
    pub needs_approval: bool,
}

/// Tries `transaction` on this node's view. A rejection produces the same problem as a real change.
pub async fn preview(api: &AdminApi, caller: &Caller, mut transaction: Transaction) -> Result<Preview, Problem> {
    propose::check_safety(api, caller, &transaction).await?;
    transaction.approval = ApprovalOptions {
        reason: Some(String::new()),
        ..caller.approval.clone()
    };
    let view = api.node.view();
    let proposal = api.node.propose(transaction.clone());
    let proposal = proposal.by(caller.actor.clone(), caller.origin.address());
    let outcome = Catalog::dry_run(&view, &proposal.into_command());
    if let Outcome::Rejected(rejection) = &outcome {
        return Err(propose::rejection_to_problem(api, caller, rejection, &transaction));
    }
    let after = view.after(&transaction).map_err(Problem::internal)?;
    Ok(Preview {
        before: caller.visible(view),
        after: caller.visible(Arc::new(after)),
        needs_approval: outcome == Outcome::Requested,
    })
}

/// Responds with the plan of `transaction` and its consequences, without applying it.
pub async fn dry_run(api: &AdminApi, caller: &Caller, transaction: Transaction) -> Result<Changed<Planned>, Problem> {
    let review = review(api, caller, transaction).boxed().await?;
    Ok(Changed {
        revision: review.revision,
        details: Planned {
            dry_run: true,
            needs_approval: review.needs_approval,
            plan: Some(review.plan),
            skipped: None,
        },
        ..Changed::default()
    })
}

/// A plan with all its consequences.
pub struct Review {
    /// The plan.
    pub plan: Plan,
    /// Identifies all of `plan`, except for the warnings that depend on the time or on what other servers respond.
    pub digest: String,
    revision: u64,
    needs_approval: bool,
}

/// Reviews `transaction` without applying it.
pub async fn review(api: &AdminApi, caller: &Caller, transaction: Transaction) -> Result<Review, Problem> {
    let mut plan = with_implied_deletes(api, caller, transaction.clone());
    let folders = PartnerFolders::added_by(&api.node.view(), &transaction);

    let Preview {
        before: view,
        after,
        needs_approval,
    } = preview(api, caller, transaction.clone())
        .boxed()
        .await
        .map_err(|problem| problem.with_plan(plan.clone()))?;
    let changed = plan.changes.iter().filter(|change| change.action != Action::Unchanged);
    let changed =
        Vec::from_iter(changed.filter_map(|change| Some(ObjectKey::new(*change.kind.known()?, &change.name))));
    let impact = consequences::review(api, [view.clone(), after.clone()], changed.clone()).await?;

    plan.consequences = impact.consequences;
    plan.access = impact.access;
    add_warnings(&mut plan, hazards::of_views([&view, &after], &changed));
    if caller.tenants().is_some() {
        add_warnings(&mut plan, hazards::used_by_providers(&api.node.view(), &changed));
    }

    // Skip the warnings about undeliverable mail for a tenant if the cluster has a mail server, which the tenant may
    // not see.
    if caller.tenants().is_none() || api.node.view().mail_server().is_none() {
        let mut found = super::undeliverable::hazards(&after, &changed);
        // Drop the warning about the mail server itself, because the loss of the last one is among the consequences.
        found.retain(|(key, _)| key.kind != Kind::SmtpServer);
        add_warnings(&mut plan, found);
    }

    argosy_partners::files::add_warnings(&mut plan, &api.node.view(), &view, &transaction)?;

    let encoded = serde_json::to_vec(&plan).map_err(Problem::internal)?;
    let digest = hex::encode(sha256(&encoded));

    let observed = hazards::of_servers(api, [&view, &after], &changed, &folders)
        .boxed()
        .await;
    add_warnings(&mut plan, observed);

    let occupied = folders.occupied(api).boxed().await;
    let homes = NewHomes::added_by(&view, &transaction).except(&occupied);
    add_warnings(&mut plan, occupied);
    add_warnings(&mut plan, homes.occupied(api).boxed().await);

    let recipients = super::pgp_recipients::hazards(after.clone(), &changed).await;
    add_warnings(&mut plan, recipients);

    Ok(Review {
        plan,
        digest,
        revision: view.revision,
        needs_approval: needs_approval && !(changed.is_empty() && transaction.partner_files.is_empty()),
    })
}

/// Plans `transaction` together with what the catalog deletes because of it, such as the second factor of an account.
fn with_implied_deletes(api: &AdminApi, caller: &Caller, mut transaction: Transaction) -> Plan {
    let view = api.node.view();
    let proposal = api.node.propose(transaction.clone());
    let command = proposal.by(caller.actor.clone(), None).into_command();
    let mut implied = Catalog::implied_deletes(&view, &command);
    let visible = caller.visible(view);
    implied.retain(|key| visible.contains(key.kind, &key.name));
    transaction.deletes.extend(implied);
    of(&visible, &transaction)
}

fn add_warnings(plan: &mut Plan, warnings: Vec<hazards::Hazard>) {
    for (key, warning) in warnings {
        if let Some(change) = plan
            .changes
            .iter_mut()
            .find(|change| change.kind == key.kind && change.name == key.name)
        {
            change.warnings.push(warning);
        }
    }
}
