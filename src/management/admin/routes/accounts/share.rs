//! `/api/v1/shares`: lists and revokes the share links of all accounts. Only an account itself can create one.

use std::ops::Bound;
use std::sync::Arc;

use argosy_api::usage::{ListShares, RevokeShare, RevokedShare, SharePage};
use argosy_api::{Problem, ProblemCode};
use argosy_events::{Event, Requester};
use argosy_model::catalog::tables::shares::{Share, ShareOp};
use argosy_model::catalog::{OperationalOp, Transaction, View};
use argosy_model::ids::Name;

use crate::changes::{enforced, propose};
use crate::request::dispatch::{Call, Route, route};
use crate::request::options;
use crate::request::options::page_size;
use crate::security::tenants::has_account;

pub(super) fn routes() -> Vec<Route> {
    vec![route(list), route(revoke)]
}

fn is_visible(call: &Call, view: &View, share: &Share) -> bool {
    // An account that was moved can still have links to the folder of its previous tenant.
    call.caller.tenants().is_none()
        || (has_account(view, &share.owner().to_string()) && view.is_in_tenant(&share.location))
}

async fn list(call: Call, ListShares { filter, page }: ListShares) -> Result<SharePage, Problem> {
    let limit = page_size(&page);
    let after = options::cursor(&page, |text| Name::parse(text).ok())?;
    let view = call.view();
    let now = call.node.clock.now();
    let shares = &view.operational.shares;
    let from = after.clone().map_or(Bound::Unbounded, Bound::Excluded);
    let selected: Box<dyn Iterator<Item = &Arc<Share>>> = match &filter.account {
        Some(account) => Box::new(
            shares
                .of_account(
                    &account
                        .parse()
                        .map_err(|error| Problem::malformed(format!("`account` is not acceptable: {error}")))?,
                )
                .filter(|share| Some(&share.id) > after.as_ref()),
        ),
        None => Box::new(shares.all().range((from, Bound::Unbounded)).map(|(_, share)| share)),
    };
    let unexpired = selected.filter(|share| now < share.expires_at && is_visible(&call, &view, share));
    let shares: Vec<_> = unexpired.take(limit).map(|share| share.summary(&view, now)).collect();
    let next = shares.get(limit - 1).map(|last| last.id.clone());
    Ok(SharePage { shares, next })
}

async fn revoke(call: Call, RevokeShare { name }: RevokeShare) -> Result<RevokedShare, Problem> {
    let share = call.node.view().operational.shares.all().get(name.as_str()).cloned();
    let missing = || {
        Problem::new(ProblemCode::NotFound, "no share link has this ID").with_hint("see `argosy account share list`")
    };
    let share = share
        .filter(|share| is_visible(&call, &call.view(), share))
        .ok_or_else(missing)?;
    let owner = call.node.view().id_of(&share.owner().object_key());
    let revoke = OperationalOp::Share(ShareOp::Revoke(share.id.clone()));
    let revision = propose::commit_operations(&call, &call.caller, vec![revoke]).await?;

    call.node.journal.record_for(
        owner,
        Event::ShareRevoked {
            share: share.id.clone(),
            provider: share.owner().provider,
            requester: Requester {
                account: Some(share.account.clone()),
                ..call.caller.requester()
            },
            path: share.path.clone(),
        },
    );

    let lagging = enforced::wait_for_revocation(&call, &Transaction::default(), revision).await;
    let warnings = Vec::from_iter(lagging);
    Ok(RevokedShare { revision, warnings })
}
