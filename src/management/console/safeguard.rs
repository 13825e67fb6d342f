//! The typed confirmation and the backup that an irreversible step requires.

use argosy_api::changes::Plan;
use argosy_api::field;
use argosy_api::review::{Irreversible, current_backup};
use argosy_model::catalog::StorageKey;

use crate::html::ValueExt;
use crate::prelude::*;

/// The part of a form that states the requirements, and how far the submitted form meets them.
#[derive(Template)]
#[template(path = "review/safeguard.html")]
pub struct Safeguard {
    name: String,
    typed: String,
    needs_backup: bool,
    lacks_backup: bool,
}

impl Safeguard {
    /// Checks the request against the requirements of `step`.
    pub async fn check(ctx: &Context, step: Irreversible) -> Result<Self> {
        // An administrator of tenants can neither see nor make backups.
        let needs_backup = step.needs_backup && !ctx.is_limited();
        let lacks_backup = needs_backup && ctx.call(current_backup()).await?.events.is_empty();
        Ok(Self {
            name: step.name,
            typed: ctx.form.get("typed_name").trim().to_owned(),
            needs_backup,
            lacks_backup,
        })
    }

    /// Like [`check`](Self::check). Returns `None` if `plan` can be undone.
    pub async fn of_plan(ctx: &Context, plan: &Plan) -> Result<Option<Self>> {
        match Irreversible::of(plan) {
            Some(step) => Self::check(ctx, step).await.map(Some),
            None => Ok(None),
        }
    }

    /// Like [`check`](Self::check), for destroying a storage key. Only a backup that contains the key counts.
    pub async fn of_storage_key(ctx: &Context, name: &str) -> Result<Self> {
        let mut safeguard = Self::check(ctx, Irreversible::with_backup(name)).await?;
        match ctx.object(Kind::StorageKey, name).await {
            Ok(key) => safeguard.lacks_backup |= !key.spec.flag(field!(StorageKey, backed_up)),
            // The step itself reports this.
            Err(error) if error.status == StatusCode::NOT_FOUND => {}
            Err(error) => return Err(error),
        }
        Ok(safeguard)
    }

    /// Returns whether the step may be taken.
    pub fn is_met(&self) -> bool {
        self.typed == self.name && !self.lacks_backup
    }
}

/// Confirms a step that has no dry run, by posting to the same URL again.
#[derive(Template)]
#[template(path = "review/irreversible.html")]
pub struct ConfirmationPage<'a> {
    pub ctx: &'a Context,
    /// The label of the button that confirms.
    pub verb: &'static str,
    pub consequence: String,
    /// The URL to which Cancel leads.
    pub back: String,
    pub safeguard: Safeguard,
}
