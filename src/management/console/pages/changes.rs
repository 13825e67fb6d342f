//! The history of the configuration, with the diff of each change and a way to undo it.

use argosy_api::changes::{
    Action, Changed, GetRevision, HistoryEntry, HistoryFilter, HistoryPage, ListHistory, ObjectChange, Planned,
    RevisionPage, Rollback, RollbackTarget, Undo, UndoTarget,
};
use argosy_api::limits::MAX_PAGE_SIZE;
use argosy_api::objects::NamePattern;
use argosy_api::options::DryRun;
use argosy_model::catalog::ObjectKey;
use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;

use crate::api::write_options;
use crate::diff::ObjectDiff;
use crate::form::labels::field_label;
use crate::prelude::*;
use crate::review::{self, Change, Review};
use crate::safeguard::Safeguard;

const PAGE_SIZE: usize = 50;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/changes", get(list))
        .route("/console/changes/{revision}", get(show).post(undo))
        .route("/console/changes/{revision}/undo", get(offer))
}

#[derive(Template)]
#[template(path = "changes/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    history: HistoryPage,
}

/// Returns the labels of the fields that an entry of the history changed.
fn changed_fields(entry: &HistoryEntry) -> String {
    let label = |path: &String| {
        field_label(&format!(
            "{}.{}",
            entry.kind,
            path.split('.').next().unwrap_or_default()
        ))
    };
    let mut labels: Vec<_> = entry.changed_fields.iter().map(label).collect();
    labels.dedup();
    labels.join(", ")
}

async fn list(ctx: Context) -> Result {
    let kind = ctx.query.choice("kind")?;
    let name = ctx.query.trimmed("name");
    let actor = ctx.query.trimmed("actor");
    let list = ListHistory {
        filter: HistoryFilter { kind, actor },
        pattern: NamePattern { name },
        page: ctx.paging(PAGE_SIZE),
    };
    let history = ctx.call(list).await?;
    render(&ListPage { ctx: &ctx, history })
}

#[derive(Template)]
#[template(path = "changes/change.html")]
struct ChangePage<'a> {
    ctx: &'a Context,
    change: &'a RevisionPage,
    diffs: Vec<ObjectDiff>,
    can_undo: bool,
    /// Why the change cannot be undone by itself.
    obstacle: Option<String>,
}

async fn show(ctx: Context, Path(revision): Path<u64>) -> Result {
    let page = ctx.paging(PAGE_SIZE);
    let change = ctx.call(GetRevision { revision, page }).await?;
    let diff = |object: &ObjectChange| ObjectDiff::new(&object.diff);
    let mut can_undo = change.objects.iter().all(|object| may_restore(&ctx, object));
    let mut obstacle = None;
    if can_undo {
        let mut reversal = Reversal {
            revision,
            is_rollback: false,
            revive: objects_of(&ctx, revision).await?,
        };
        if let Err(error) = reversal.check(&ctx).await {
            obstacle = Some(error.message.detail);
            reversal.is_rollback = true;
            can_undo = reversal.check(&ctx).await.is_ok();
            if !can_undo {
                reversal.revive.clear();
                can_undo = reversal.check(&ctx).await.is_ok();
            }
        }
    }
    render(&ChangePage {
        ctx: &ctx,
        change: &change,
        diffs: change.objects.iter().map(diff).collect(),
        can_undo,
        obstacle,
    })
}

fn may_restore(ctx: &Context, object: &ObjectChange) -> bool {
    object
        .diff
        .kind
        .known()
        .is_some_and(|kind| ctx.can_write(*kind) && kind.metadata().is_declarative)
}

/// Returns the objects that `revision` changed, as far as they fit on one page.
async fn objects_of(ctx: &Context, revision: u64) -> Result<Vec<ObjectKey>> {
    let page = first(MAX_TRANSACTION_STEPS.min(MAX_PAGE_SIZE));
    let change = ctx.call(GetRevision { revision, page }).await?;

    let key = |object: &ObjectChange| Some(ObjectKey::new(*object.diff.kind.known()?, &object.diff.name));
    Ok(change.objects.iter().filter_map(key).collect())
}

/// The undo of a change.
struct Reversal {
    revision: u64,
    /// Whether all later changes are undone too.
    is_rollback: bool,
    revive: Vec<ObjectKey>,
}

impl Reversal {
    async fn send(&self, ctx: &Context, dry_run: DryRun) -> Result<Changed<Planned>> {
        let write = write_options(dry_run.dry_run);
        let idempotency = Default::default();
        let revive = self.revive.clone();
        let adopts_files = dry_run.dry_run;

        if self.is_rollback {
            let target = RollbackTarget {
                revision: self.revision.saturating_sub(1),
                objects: Vec::new(),
                revive,
                revoke_new: false,
            };
            let rollback = Rollback {
                write,
                dry_run,
                idempotency,
                target,
            };
            return ctx.call_adopting(rollback, adopts_files).await;
        }

        let revision = self.revision;
        let target = UndoTarget { revision, revive };
        let undo = Undo {
            write,
            dry_run,
            idempotency,
            target,
        };
        ctx.call_adopting(undo, adopts_files).await
    }

    /// Fails unless it would be accepted and change something.
    async fn check(&self, ctx: &Context) -> Result<()> {
        let planned = self.send(ctx, DryRun { dry_run: true }).await?.details;
        if planned.plan.as_ref().is_some_and(|plan| !plan.changes.is_empty()) {
            return Ok(());
        }

        let reason = review::not_restored(&planned).pop();
        Err(Error::invalid(
            reason.as_deref().unwrap_or("nothing is left to restore"),
        ))
    }
}

#[derive(Template)]
#[template(path = "review/undo.html")]
struct UndoButton {
    revision: u64,
}

/// Responds with the button for the toast of a saved change, or with nothing if it would not work.
async fn offer(ctx: Context, Path(revision): Path<u64>) -> Result {
    let reversal = Reversal {
        revision,
        is_rollback: false,
        revive: Vec::new(),
    };
    if reversal.check(&ctx).await.is_err() {
        return Ok(StatusCode::OK.into_response());
    }
    render(&UndoButton { revision })
}

/// Reviews or performs the undo of `revision`, alone or with all later changes.
async fn undo(ctx: Context, Path(revision): Path<u64>) -> Result {
    let objects = objects_of(&ctx, revision).await?;
    let reversal = Reversal {
        revision,
        is_rollback: ctx.form.is("scope", "everything"),
        revive: if ctx.form.has("revive") {
            objects.clone()
        } else {
            Vec::new()
        },
    };

    let planned = reversal.send(&ctx, DryRun { dry_run: true }).await?;
    let not_restored = review::not_restored(&planned.details);
    let plan = planned.details.plan.unwrap_or_default();
    let safeguard = Safeguard::of_plan(&ctx, &plan).await?;

    let changes = &plan.changes;
    let confirmation = review::confirmation(&json!(plan));
    let title = format!("Undo change {revision}");

    if !changes.is_empty()
        && ctx.form.get("confirm") == confirmation
        && safeguard.as_ref().is_none_or(Safeguard::is_met)
    {
        let reply = reversal.send(&ctx, DryRun::default()).await?;
        let done = match objects.as_slice() {
            _ if reversal.is_rollback => "/console/changes".to_owned(),
            [key] if changes.iter().any(|change| change.action == Action::Delete) => {
                crate::navigation::list_url(key.kind)
            }
            [key] => crate::navigation::object_url(key.kind, key.name.as_str()),
            _ => "/console/changes".to_owned(),
        };
        return review::applied(&Change::new(title, done), &reply);
    }

    let mut review = Review::of_stored(&plan);
    review.needs_approval = planned.details.needs_approval;
    review.warnings.extend(planned.warnings);
    review.warnings.extend(not_restored);

    review.safeguard = safeguard;
    review.notice = if changes.is_empty() {
        "Nothing is left to undo."
    } else if reversal.is_rollback {
        "This also undoes later changes. They are included below."
    } else {
        ""
    };

    review.title = title;
    review.verb = "Undo";
    review.confirmation = confirmation;
    render(&review)
}
