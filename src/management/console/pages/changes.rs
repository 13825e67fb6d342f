//! The history of the configuration, with the diff of each change and a way to undo it.

use argosy_api::changes::{
    GetRevision, HistoryEntry, HistoryFilter, HistoryPage, ListHistory, ObjectChange, RevisionPage, Rollback,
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

const PAGE_SIZE: usize = 50;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/changes", get(list))
        .route("/console/changes/{revision}", get(show).post(undo))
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
}

async fn show(ctx: Context, Path(revision): Path<u64>) -> Result {
    let page = ctx.paging(PAGE_SIZE);
    let change = ctx.call(GetRevision { revision, page }).await?;
    let diff = |object: &ObjectChange| ObjectDiff::new(&object.diff);
    let mut kinds = change.objects.iter().map(|object| object.diff.kind.known());
    render(&ChangePage {
        ctx: &ctx,
        change: &change,
        diffs: change.objects.iter().map(diff).collect(),
        can_undo: kinds.all(|kind| kind.is_some_and(|kind| ctx.can_write(*kind) && kind.metadata().is_declarative)),
    })
}

/// Reviews or performs a rollback to the state before `revision`, of the objects that it changed or of everything.
async fn undo(ctx: Context, Path(revision): Path<u64>) -> Result {
    let is_everything = ctx.form.get("scope") == "everything";
    let with_credentials = ctx.form.has("with_credentials");
    let mut objects = Vec::new();
    if !is_everything {
        let page = first(MAX_TRANSACTION_STEPS.min(MAX_PAGE_SIZE));
        let change = ctx.call(GetRevision { revision, page }).await?;
        if change.next.is_some() {
            return Err(Error::invalid(
                "this change has too many objects to undo them separately; roll back everything",
            ));
        }
        for ObjectChange { diff, .. } in change.objects {
            let kind = diff
                .kind
                .known()
                .ok_or_else(|| Error::invalid("this change has an object of an unknown kind"))?;
            objects.push(ObjectKey::new(*kind, &diff.name));
        }
    }
    let rollback = |revision, dry_run| Rollback {
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        target: RollbackTarget {
            revision,
            objects: objects.clone(),
            with_credentials,
        },
    };
    let previous = revision.saturating_sub(1);
    let planned = ctx.call(rollback(previous, true)).await?;
    let plan = planned.details.plan.unwrap_or_default();
    let changes = &plan.changes;
    let confirmation = review::confirmation(&json!(plan));
    let title = format!("Undo change {revision}");
    if !changes.is_empty() && ctx.form.get("confirm") == confirmation {
        let reply = ctx.call(rollback(previous, false)).await?;
        return review::applied(&Change::new(title, "/console/changes"), &reply);
    }
    let later = ctx.call(rollback(revision, true)).await;
    let mut review = Review::of_stored(&plan);
    review.needs_approval = planned.details.needs_approval;
    review.warnings.extend(planned.warnings);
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
