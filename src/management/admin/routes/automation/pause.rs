//! Pauses and resumes transfers and partners.

use argosy_api::Problem;
use argosy_api::options::Revision;
use argosy_api::partners::{PausePartner, ResumePartner};
use argosy_api::transfers::{PauseEnd, PauseTransfer, ResumeTransfer};
use argosy_model::catalog::{Kind, Object, Pausable, Pause, Spec, Transaction};
use argosy_model::ids::Name;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::find;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(|call, PauseTransfer { name, end }| set_pause(call, Kind::Transfer, name, Some(end))).optimistic(),
        route(|call, ResumeTransfer { name }| set_pause(call, Kind::Transfer, name, None)).optimistic(),
        route(|call, PausePartner { name, end }| set_pause(call, Kind::Partner, name, Some(end))).optimistic(),
        route(|call, ResumePartner { name }| set_pause(call, Kind::Partner, name, None)).optimistic(),
    ]
}

/// Returns the revision of `object`, and its spec with `pause` unless it has that already.
fn with_pause<T: Pausable + Into<Spec>>(object: &Object<T>, pause: Option<Pause>) -> (u64, Option<Spec>) {
    let spec = object.spec.with_pause(pause);
    (object.revision, (spec != object.spec).then(|| spec.into()))
}

/// Replaces the pause of a transfer or a partner. The catalog decides whether that needs approval.
async fn set_pause(call: Call, kind: Kind, name: Name, end: Option<PauseEnd>) -> Result<Revision, Problem> {
    let pause = end.map(|end| end.until.map_or(Pause::Indefinite, Pause::Until));
    if pause.is_some_and(|pause| !pause.is_active(call.node.clock.now())) {
        return Err(Problem::invalid("until", "must be in the future"));
    }

    let view = call.view();
    let (mut revision, changed) = if kind == Kind::Partner {
        with_pause(find(&view.partners, &name)?.as_ref(), pause)
    } else {
        with_pause(find(&view.transfers, &name)?.as_ref(), pause)
    };

    if let Some(spec) = changed {
        revision = propose::commit(&call, &call.caller, Transaction::update(name, revision, spec)).await?;
    }
    Ok(Revision { revision })
}
