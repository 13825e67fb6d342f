//! The pages that show and control event handlers.

use argosy_util::text::plural;

use super::transfers::list_with_status;
use crate::prelude::*;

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
    page: Value,
}

async fn list(ctx: Context) -> Result {
    let statuses = ctx.get("/event-handler-status").await?;
    let page = list_with_status(&ctx, Kind::EventHandler, statuses.items("handlers")).await?;
    render(&ListPage { ctx: &ctx, page })
}

#[derive(Template)]
#[template(path = "handlers/show.html")]
struct HandlerPage<'a> {
    ctx: &'a Context,
    /// The page's URL, below which the actions are.
    base: String,
    handler: Value,
    status: &'a Value,
    letters: Vec<&'a Value>,
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let path = format!("/event-handlers/{}", encode(&name));
    let handler = ctx.get(&path).await?;
    let statuses = ctx.get("/event-handler-status").await?;
    let status = statuses.items("handlers").iter().find(|status| status["name"] == name);
    let status = status.unwrap_or(&Value::Null);
    // Reading dead letters is recorded as an event, so the periodic refresh leaves them out.
    let letters = match ctx.is_auditor() && !ctx.is_script() && status.number("dead_letters") > 0 {
        true => ctx.get(&format!("{path}/dead-letters")).await?,
        false => Value::Null,
    };
    render(&HandlerPage {
        ctx: &ctx,
        base: format!("/console/handlers/{}", encode(&name)),
        handler,
        status,
        letters: letters.items("dead_letters").iter().take(MAX_DEAD_LETTERS).collect(),
    })
}

#[derive(Template)]
#[template(path = "handlers/test.html")]
struct TestNotice {
    report: Value,
}

async fn act(ctx: Context, Path((name, action)): Path<(String, String)>) -> Result {
    let path = format!("/event-handlers/{}", encode(&name));
    let toast = match action.as_str() {
        "test" => {
            let report = ctx.call(Method::POST, &format!("{path}/test"), &[], None).await?;
            return render(&TestNotice { report });
        }
        "enable" | "disable" => {
            let patch = json!({ "spec": { "enabled": action == "enable" } });
            ctx.call(Method::PATCH, &path, &[], Some(&patch)).await?;
            format!("The handler is {action}d")
        }
        "retry" | "discard" => {
            let selection = json!({ "ids": ctx.form.all("id"), "all": ctx.form.has("all") });
            let count = ctx
                .post(&format!("{path}/dead-letters/{action}"), &selection)
                .await?
                .number("count");
            let outcome = if action == "retry" { "Retrying" } else { "Discarded" };
            format!("{outcome} {}", plural(count, "dead letter"))
        }
        _ => return Err(Error::not_found()),
    };
    Ok(ctx.redirect(&format!("/console/handlers/{}", encode(&name)), &toast))
}
