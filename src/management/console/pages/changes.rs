//! The history of the configuration, with the diff of each change and a way to undo it.

use argosy_api::changes::{
    Action, GetRevision, HistoryEntry, HistoryFilter, HistoryPage, ListHistory, ObjectChange, RevisionPage, Rollback,
    RollbackTarget,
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
    if can_undo
        && let Err(error) = check_undo(&ctx, revision, true).await
        && check_undo(&ctx, revision, false).await.is_err()
    {
        obstacle = Some(error.message.detail);
        can_undo = check_rollback(&ctx, revision, Vec::new(), true).await.is_ok();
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

/// Returns the objects that `revision` changed.
async fn objects_of(ctx: &Context, revision: u64) -> Result<Vec<ObjectKey>> {
    let page = first(MAX_TRANSACTION_STEPS.min(MAX_PAGE_SIZE));
    let change = ctx.call(GetRevision { revision, page }).await?;
    if change.next.is_some() {
        return Err(Error::invalid(
            "this change has too many objects to undo them separately; roll back everything",
        ));
    }
    // A rollback without objects would restore everything.
    if change.objects.is_empty() {
        return Err(Error::invalid("this change has no objects"));
    }
    let mut objects = Vec::new();
    for ObjectChange { diff, .. } in change.objects {
        let kind = diff
            .kind
            .known()
            .ok_or_else(|| Error::invalid("this change has an object of an unknown kind"))?;
        objects.push(ObjectKey::new(*kind, &diff.name));
    }
    Ok(objects)
}

fn request(target: RollbackTarget, dry_run: bool) -> Rollback {
    Rollback {
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        target,
    }
}

/// Fails with the reason why the objects of `revision` cannot be restored.
async fn check_undo(ctx: &Context, revision: u64, with_credentials: bool) -> Result<()> {
    let objects = objects_of(ctx, revision).await?;
    check_rollback(ctx, revision, objects, with_credentials).await
}

/// Fails unless a rollback to the state before `revision` would be accepted and change something.
async fn check_rollback(ctx: &Context, revision: u64, objects: Vec<ObjectKey>, with_credentials: bool) -> Result<()> {
    let target = RollbackTarget {
        revision: revision.saturating_sub(1),
        objects,
        with_credentials,
    };
    let planned = ctx.call(request(target, true)).await?.details;
    if planned.plan.as_ref().is_some_and(|plan| !plan.changes.is_empty()) {
        return Ok(());
    }
    let reason = review::not_restored(&planned).pop();
    Err(Error::invalid(
        reason.as_deref().unwrap_or("nothing is left to restore"),
    ))
}

#[derive(Template)]
#[template(path = "review/undo.html")]
struct UndoButton {
    revision: u64,
}

/// Responds with the button for the toast of a saved change, or with nothing if it would not work.
async fn offer(ctx: Context, Path(revision): Path<u64>) -> Result {
    if check_undo(&ctx, revision, true).await.is_err() {
        return Ok(StatusCode::OK.into_response());
    }
    render(&UndoButton { revision })
}

/// Reviews or performs a rollback to the state before `revision`, of the objects that it changed or of everything.
async fn undo(ctx: Context, Path(revision): Path<u64>) -> Result {
    let with_credentials = ctx.form.has("with_credentials");
    let objects = if ctx.form.is("scope", "everything") {
        Vec::new()
    } else {
        objects_of(&ctx, revision).await?
    };

    let rollback = |revision, dry_run| {
        let target = RollbackTarget {
            revision,
            objects: objects.clone(),
            with_credentials,
        };
        request(target, dry_run)
    };

    let previous = revision.saturating_sub(1);
    let planned = ctx.call(rollback(previous, true)).await?;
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
        let reply = ctx.call(rollback(previous, false)).await?;
        let done = match objects.as_slice() {
            [key] if changes.iter().any(|change| change.action == Action::Delete) => {
                crate::navigation::list_url(key.kind)
            }
            [key] => crate::navigation::object_url(key.kind, key.name.as_str()),
            _ => "/console/changes".to_owned(),
        };
        return review::applied(&Change::new(title, done), &reply);
    }

    let later = ctx.call(rollback(revision, true)).await;
    let mut review = Review::of_stored(&plan);
    review.needs_approval = planned.details.needs_approval;
    review.warnings.extend(planned.warnings);
    review.warnings.extend(not_restored);
    if with_credentials
        && changes
            .iter()
            .any(|change| change.action != Action::Delete && !change.secrets_changed.is_empty())
    {
        review
            .warnings
            .insert("earlier passwords, keys or other secrets become valid again".to_owned());
    }

    review.safeguard = safeguard;
    review.notice = if changes.is_empty() {
        if with_credentials {
            ""
        } else {
            "The change has already been undone, or it concerns credentials. To undo that, also restore credentials."
        }
    } else if later.is_ok_and(|later| later.details.plan.unwrap_or_default().changes.is_empty()) {
        ""
    } else {
        "This also undoes later changes. They are included below."
    };

    review.title = title;
    review.verb = "Undo";
    review.confirmation = confirmation;
    render(&review)
}
