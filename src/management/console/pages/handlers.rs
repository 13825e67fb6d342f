//! The pages that show and control event handlers.

use argosy_api::handlers::{
    DeadLetter, DiscardDeadLetters, HandlerState, HandlerStatus, HandlerTest, LetterSelection, ListDeadLetters,
    ListHandlerStatus, RetryDeadLetters, TestHandler,
};
use argosy_model::catalog::EventHandler;
use argosy_model::catalog::actions::ActionSpec;
use argosy_util::text::plural;

use super::activity::EventRow;
use crate::navigation::object_url;
use crate::objects;
use crate::prelude::*;

/// Number of handlers on a page.
const PAGE_SIZE: usize = 50;
/// Number of dead letters that are shown.
const MAX_DEAD_LETTERS: usize = 100;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/handlers", get(list))
        .route("/console/handlers/{name}", get(show))
        .route("/console/handlers/{name}/{action}", post(act))
}

#[derive(Template)]
#[template(path = "handlers/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    handlers: Vec<Typed<EventHandler>>,
    statuses: Vec<HandlerStatus>,
    next: Option<String>,
}

impl ListPage<'_> {
    /// Returns the status of `handler`, unless it has just been deleted.
    fn status(&self, handler: &Object) -> Option<&HandlerStatus> {
        self.statuses.iter().find(|status| status.name == handler.name)
    }
}

async fn list(ctx: Context) -> Result {
    let page = ctx
        .call(objects::list(Kind::EventHandler, ctx.paging(PAGE_SIZE)))
        .await?;
    render(&ListPage {
        ctx: &ctx,
        statuses: ctx.call(ListHandlerStatus {}).await?.handlers,
        handlers: Typed::all(page.objects)?,
        next: page.next,
    })
}

fn action_label(action: &ActionSpec) -> &'static str {
    match action {
        ActionSpec::Webhook(_) => "Webhook",
        ActionSpec::Email(_) => "E-mail",
        ActionSpec::Syslog(_) => "Syslog",
        ActionSpec::Database(_) => "Database",
        ActionSpec::File(_) => "File",
        ActionSpec::Script(_) => "Script",
    }
}

#[derive(Template)]
#[template(path = "handlers/show.html")]
struct HandlerPage<'a> {
    ctx: &'a Context,
    /// The page's URL, below which the actions are.
    base: String,
    handler: Typed<EventHandler>,
    status: &'a HandlerStatus,
    letters: Vec<DeadLetter>,
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let handler = ctx.read::<EventHandler>(&name).await?;
    let statuses = ctx.call(ListHandlerStatus {}).await?.handlers;
    let status = statuses.iter().find(|status| status.name == handler.name);
    let status = status.ok_or_else(Error::not_found)?;
    let mut letters = Vec::new();
    // Reading dead letters is recorded as an event, so the periodic refresh leaves them out.
    if ctx.is_auditor() && !ctx.is_script() && status.dead_letters > 0 {
        let name = handler.name.clone();
        let read = Default::default();
        letters = ctx.call(ListDeadLetters { name, read }).await?.dead_letters;
        letters.truncate(MAX_DEAD_LETTERS);
    }
    render(&HandlerPage {
        ctx: &ctx,
        base: object_url(Kind::EventHandler, &name),
        handler,
        status,
        letters,
    })
}

#[derive(Template)]
#[template(path = "handlers/test.html")]
struct TestNotice {
    report: HandlerTest,
}

async fn act(ctx: Context, Path((name, action)): Path<(String, String)>) -> Result {
    let toast = match action.as_str() {
        "test" => {
            let report = ctx.call(TestHandler { name: name.parse()? }).await?;
            return render(&TestNotice { report });
        }
        "enable" | "disable" => {
            let spec = json!({ "enabled": action == "enable" });
            ctx.patch(Kind::EventHandler, &name, spec, None).await?;
            format!("The handler is {action}d")
        }
        "retry" | "discard" => {
            let selection = LetterSelection {
                ids: ctx.form.all("id").into_iter().map(str::to_owned).collect(),
                all: ctx.form.has("all"),
            };
            let name = name.parse()?;
            let (outcome, changed) = if action == "retry" {
                ("Retrying", ctx.call(RetryDeadLetters { name, selection }).await?)
            } else {
                ("Discarded", ctx.call(DiscardDeadLetters { name, selection }).await?)
            };
            format!("{outcome} {}", plural(changed.count, "dead letter"))
        }
        _ => return Err(Error::not_found()),
    };

    Ok(ctx.redirect(&object_url(Kind::EventHandler, &name), &toast))
}
