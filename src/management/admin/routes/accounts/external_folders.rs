//! Passes the folders of an external user's name on to another user.

use argosy_api::Problem;
use argosy_api::accounts::ReassignFolders;
use argosy_api::options::Revision;
use argosy_model::catalog::OperationalOp;
use argosy_model::catalog::tables::folder_holders::HolderOp;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find};

pub(super) fn routes() -> Vec<Route> {
    vec![route(reassign)]
}

async fn reassign(call: Call, ReassignFolders { name, users }: ReassignFolders) -> Result<Revision, Problem> {
    let view = current_view(&call).await?;
    find(&view.identity_providers, &name)?;

    if users.all == users.user.is_some() {
        return Err(Problem::invalid("user", "give either a user or `all`"));
    }
    if let Some(user) = &users.user
        && view.operational.folder_holders.holder(&name, user).is_none()
    {
        return Err(Problem::invalid("user", "no user holds the folders of this name"));
    }

    let operation = OperationalOp::FolderHolder {
        provider: name,
        change: HolderOp::Release { user: users.user },
    };
    let revision = propose::commit_operations(&call, &call.caller, vec![operation]).await?;
    Ok(Revision { revision })
}
