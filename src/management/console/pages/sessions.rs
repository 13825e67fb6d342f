//! The open sessions of all nodes, and disconnecting and banning their clients.

use std::net::SocketAddr;

use argosy_api::cluster::Member;
use argosy_api::field;
use argosy_api::status::GetStatus;
use argosy_api::usage::{CloseSession, ListSessions, Session, SessionFilter, SessionPage};
use argosy_model::catalog::Ban;
use jiff::{SignedDuration, Timestamp};

use crate::objects::list_local;
use crate::prelude::*;
use crate::review;

const PAGE: &str = "/console/sessions";
const PAGE_SIZE: usize = 50;

/// Returns the routes of the sessions page.
pub fn routes() -> Router {
    Router::new()
        .route(PAGE, get(list))
        .route("/console/sessions/ban", get(ban_form).post(ban))
        .route("/console/sessions/{id}/close", post(close))
}

#[derive(Template)]
#[template(path = "sessions/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    page: SessionPage,
    nodes: Vec<Member>,
    services: ObjectPage,
}

async fn list(ctx: Context) -> Result {
    let filter = SessionFilter {
        account: ctx.query.trimmed("account"),
        partner: ctx.query.trimmed("partner"),
        service: ctx.query.trimmed("service"),
        node: ctx.query.trimmed("node"),
        ..SessionFilter::default()
    };
    let (page, status, services) = tokio::try_join!(
        ctx.call(ListSessions {
            filter,
            page: ctx.paging(PAGE_SIZE)
        }),
        ctx.call(GetStatus {}),
        ctx.call(list_local(Kind::Service, Paging::default()))
    )?;
    render(&ListPage {
        ctx: &ctx,
        page,
        nodes: status.nodes.into_iter().map(|node| node.member).collect(),
        services,
    })
}

/// Returns the IP address of a session's client.
fn address(session: &Session) -> String {
    let peer = session.peer.clone();
    peer.parse::<SocketAddr>()
        .map_or(peer, |peer| peer.ip().to_canonical().to_string())
}

async fn close(ctx: Context, Path(id): Path<String>) -> Result {
    let toast = match ctx.call(CloseSession { id }).await {
        Err(error) if error.status == StatusCode::NOT_FOUND => "The session had already ended",
        closed => closed.map(|_| "Disconnected the session")?,
    };
    let filters = ["account", "service", "node"].map(|name| (name, ctx.form.get(name)));
    Ok(ctx.redirect(&url(PAGE, &filters), toast))
}

#[derive(Template)]
#[template(path = "sessions/ban.html")]
struct BanPage<'a> {
    ctx: &'a Context,
    /// The name of the new ban. Like the times, it is fixed now so that the review shows exactly what is saved.
    name: String,
    /// The label and the end of each duration.
    durations: [(&'static str, Timestamp); 3],
}

async fn ban_form(ctx: Context) -> Result {
    let now = Timestamp::from_second(Timestamp::now().as_second()).map_err(Error::internal)?;
    let durations = [("1 hour", 1), ("1 day", 24), ("30 days", 30 * 24)];
    render(&BanPage {
        ctx: &ctx,
        name: Timestamp::now().strftime("manual-%Y%m%d-%H%M%S%.3f").to_string(),
        durations: durations.map(|(label, hours)| (label, now + SignedDuration::from_hours(hours))),
    })
}

async fn ban(ctx: Context) -> Result {
    let field = if ctx.form.get("target") == "network" {
        "network"
    } else {
        "account"
    };
    let target = ctx.form.get(field);
    let mut spec = json!({ field: target, "reason": ctx.form.get("reason") });
    if ctx.form.has("until") {
        spec[field!(Ban, until)] = ctx.form.get("until").into();
    }
    let mut change = review::Change::new(format!("Ban {target}"), PAGE);
    change.put(Kind::Ban, ctx.form.get("name"), spec, 0);
    review::respond(&ctx, &change).await
}
