//! Shows to which partner a sample file would go, before a transfer is saved.

use std::sync::Arc;

use argosy_api::transfers::{KeyMatch, KeySample, TestPartnerKey};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{Pattern, View};
use argosy_model::routing::{Keys, RoutingError};
use argosy_util::task::blocking;

use crate::request::dispatch::{Call, Route, route};

pub(super) fn routes() -> Vec<Route> {
    vec![route(test)]
}

async fn test(call: Call, TestPartnerKey { sample }: TestPartnerKey) -> Result<KeyMatch, Problem> {
    let view = call.view();
    let permit = call.review_permits.acquire().await;
    let found = blocking(move || {
        let _permit = permit;
        find(&view, &sample)
    });
    found.await.map_err(Problem::internal)?
}

fn find(view: &Arc<View>, sample: &KeySample) -> Result<KeyMatch, Problem> {
    let regex = sample.regex.as_deref().map(Pattern::path_regex).transpose();
    let regex = regex.map_err(|error| Problem::invalid("regex", error))?;

    let checked = sample.key.validate(regex.as_ref());
    checked.map_err(|error| Problem::invalid(&format!("key.{}", error.path), error.reason))?;
    if regex
        .as_ref()
        .is_some_and(|regex| !regex.matches(sample.name.as_bytes()))
    {
        return Err(Problem::invalid(
            "name",
            "does not match the regular expression, so the file would not be taken",
        ));
    }

    let found = follow_key(view, sample, regex.as_ref());
    found.map_err(|error| Problem::from_error(ProblemCode::Invalid, &error))
}

fn follow_key(view: &Arc<View>, sample: &KeySample, regex: Option<&Pattern>) -> Result<KeyMatch, RoutingError> {
    let mut keys = Keys::default();
    match &sample.key.name {
        Some(template) => keys = Keys::in_name(template, regex, sample.name.as_bytes())?,
        None => keys.read(&sample.key, &mut sample.content.as_bytes())?,
    }

    let partner = keys.partner(view, sample.tenant.as_ref())?;
    Ok(KeyMatch {
        partner: partner.name.clone(),
        folder: partner.outgoing_folder(view)?,
    })
}
