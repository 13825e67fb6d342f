//! The nodes of the cluster: their state, and adding, draining, promoting and removing them.

use argosy_api::cluster::{
    CreateJoinToken, DemoteNode, DrainNode, DrainOptions, DrainStatus, GetDrain, PromoteNode, RemoveNode, UndrainNode,
};
use argosy_api::review::Irreversible;
use argosy_api::status::{ClusterState, GatewayStatus, GetStatus, NodeReport, NodeState, NodeStatus, Status};
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use futures_util::future::join_all;

use crate::navigation::object_url;
use crate::prelude::*;
use crate::safeguard::{ConfirmationPage, Safeguard};

const PAGE: &str = "/console/cluster";
/// Maximum number of services, and of storages, on a node's card. Those that need attention come first.
const MAX_BADGES: usize = 8;

/// Returns the routes of the cluster page.
pub fn routes() -> Router {
    Router::new()
        .route(PAGE, get(cluster))
        .route("/console/cluster/health", get(health_badge))
        .route("/console/cluster/add", post(add))
        .route("/console/cluster/nodes/{id}/{action}", post(act))
}

/// The state of the cluster in words.
pub struct Health {
    pub tone: &'static str,
    pub headline: String,
    pub detail: String,
}

impl Health {
    /// Summarizes a status.
    pub fn new(status: &Status) -> Self {
        let nodes = &status.nodes;
        let reachable = nodes.iter().filter(|node| node.state != NodeState::Unreachable).count();
        let tolerance = match status.failure_tolerance {
            0 if nodes.len() == 1 => "single node".to_owned(),
            0 => "cannot lose a voting node".to_owned(),
            1 => "can lose 1 node".to_owned(),
            count => format!("can lose {count} nodes"),
        };

        let (tone, headline) = match status.state {
            ClusterState::Healthy => ("ok", format!("Healthy, {tolerance}")),
            ClusterState::Degraded => ("warning", format!("Degraded, {tolerance}")),
            ClusterState::NoQuorum => ("danger", "No quorum".to_owned()),
            ClusterState::Unknown => ("warning", "Unknown state".to_owned()),
        };

        let counts = format!("{reachable} of {} nodes reachable.", nodes.len());
        let detail = match &status.leader {
            _ if !status.quorum => {
                let storages = argosy_util::text::capitalize(status.storage_summary());
                format!(
                    "{counts} Changes and transfers need {} voters. {storages}.",
                    status.voters / 2 + 1
                )
            }
            Some(_) if nodes.len() == 1 => "Surviving the loss of a node takes three, and shared storage.".to_owned(),
            Some(leader) => format!("{counts} The leader is {leader}."),
            None => format!("{counts} Changes need {} voters.", status.voters / 2 + 1),
        };

        Self { tone, headline, detail }
    }
}

/// Returns the text and tone of the badge in the sidebar, as JSON.
async fn health_badge(ctx: Context) -> Result {
    let status = ctx.call(GetStatus {}).await?;
    let text = match status.state {
        ClusterState::Healthy => "Healthy",
        ClusterState::Degraded => "Degraded",
        ClusterState::NoQuorum => "No quorum",
        ClusterState::Unknown => "Unknown",
    };
    let badge = json!({ "text": text, "tone": Health::new(&status).tone });
    Ok(([("content-type", "application/json")], badge.to_string()).into_response())
}

/// Returns the CSS class for the state of a node, service or storage.
pub fn tone(state: impl ToString) -> &'static str {
    match state.to_string().as_str() {
        "healthy" | "listening" => "ok",
        "drained" | "pending" | "full" | "not-enrolled" => "warning",
        "disabled" | "unknown" => "",
        _ => "danger",
    }
}

#[derive(Template)]
#[template(path = "cluster/page.html")]
struct ClusterPage<'a> {
    ctx: &'a Context,
    health: Health,
    cards: Vec<Card<'a>>,
    gateways: &'a [GatewayStatus],
}

/// What the page shows of one node.
struct Card<'a> {
    node: &'a NodeStatus,
    is_local: bool,
    /// The progress of the drain, if the node is drained.
    drain: Option<DrainStatus>,
    actions: Vec<Action>,
}

/// A button on a node's card.
struct Action {
    /// The last segment of the form's path.
    name: &'static str,
    label: &'static str,
    is_dangerous: bool,
    /// The confirmation, which says what will happen.
    question: String,
}

/// A service or storage on a node's card.
struct Badge {
    href: String,
    text: String,
    tone: &'static str,
    /// The address of a service, or the reason for a failure.
    tooltip: String,
}

impl<'a> Card<'a> {
    async fn load(ctx: &Context, status: &Status, node: &'a NodeStatus) -> Self {
        let mut card = Self {
            node,
            is_local: node.member.id == status.node.id,
            drain: None,
            actions: Vec::new(),
        };
        if node.drained == Some(true) {
            // The node may have stopped since it reported its status.
            let id = node.member.id.to_string();
            card.drain = ctx.call(GetDrain { id }).await.ok();
        }
        if ctx.rights.role >= AdminRole::Owner {
            card.add_actions(status);
            card.actions.retain(|action| ctx.quorum || action.name == "undrain");
        }
        card
    }

    fn add_actions(&mut self, status: &Status) {
        let node = self.node;
        let name = &self.node.member.name;
        let voters = status.voters;
        let is_reachable = node.state != NodeState::Unreachable;

        let mut add = |name, label, is_dangerous, question| {
            self.actions.push(Action {
                name,
                label,
                is_dangerous,
                question,
            })
        };

        if node.drained == Some(true) {
            let question = format!("Return {name} to service? It opens its ports and accepts clients again.");
            add("undrain", "Undrain", false, question);
            if self.drain.as_ref().is_none_or(|drain| drain.connections != Some(0)) {
                let question =
                    format!("Close all client connections of {name} now? Their uploads and downloads will fail.");
                add("force", "Close connections", true, question);
            }
        } else if is_reachable {
            let mut others = status.nodes.iter().filter(|other| other.member.id != node.member.id);
            let consequence = if others.any(|other| other.drained == Some(false)) {
                "Leadership and jobs move to other nodes."
            } else {
                "No other node is in service, so no client will be able to connect."
            };
            let question = format!(
                "Drain {name}? It stops accepting clients, and its uploads and downloads finish. {consequence} \
                 It stays drained, even after a restart, until you undrain it."
            );
            add("drain", "Drain", false, question);
        }

        let quorum = |voters: usize| format!("Changes will then need {} of {voters} voters.", voters / 2 + 1);
        if node.member.voter && voters > 1 && is_reachable {
            let question = format!("Make {name} a learner? A learner can serve clients, but does not vote.");
            add("demote", "Demote", false, format!("{question} {}", quorum(voters - 1)));
        } else if !node.member.voter && is_reachable {
            let question = format!("Make {name} a voter? It can then become the leader.");
            add(
                "promote",
                "Promote",
                false,
                format!("{question} {}", quorum(voters + 1)),
            );
        }

        if !self.is_local {
            // It has a page of its own for the confirmation.
            let label = if is_reachable { "Remove" } else { "Remove for good" };
            add("remove", label, true, String::new());
        }
    }

    /// Returns the number of remote storages, and of those that the node cannot use.
    fn servers(&self) -> (usize, usize) {
        let servers = || self.node.storages.values().filter(|storage| storage.remote);
        (
            servers().count(),
            servers().filter(|storage| tone(&storage.state) == "danger").count(),
        )
    }

    fn is_draining(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| !drain.waiting_for.is_empty())
    }

    /// Returns the badges of the services or storages, and the number of those that are left out.
    fn badges(&self, kind: Kind) -> (Vec<Badge>, usize) {
        let mut badges = Vec::new();
        let mut add = |name: &Name, state: &str, detail: Option<&String>| {
            badges.push(Badge {
                href: object_url(kind, name.as_str()),
                text: match tone(state) {
                    "ok" => name.to_string(),
                    _ => format!("{name}: {}", state.replace('-', " ")),
                },
                tone: tone(state),
                tooltip: detail.map_or(state, String::as_str).to_owned(),
            })
        };

        if kind == Kind::Service {
            for (name, service) in &self.node.services {
                let detail = service.reason.as_ref().or(service.address.as_ref());
                add(name, &service.state.to_string(), detail);
            }
        } else {
            for (name, storage) in self.node.storages.iter().filter(|(_, storage)| !storage.remote) {
                add(name, &storage.state, storage.reason.as_ref());
            }
        }

        badges.sort_by_key(|badge| (badge.tone != "danger", badge.tone != "warning"));
        let omitted = badges.len().saturating_sub(MAX_BADGES);
        badges.truncate(MAX_BADGES);
        (badges, omitted)
    }
}

fn clock(report: &NodeReport) -> String {
    let offset = report.clock_offset_seconds;
    let difference = match offset.unsigned_abs() {
        seconds @ ..60 => TimeSpan::secs(seconds),
        seconds => TimeSpan::mins(seconds / 60),
    };
    match offset {
        0 => "Synchronized".to_owned(),
        ..0 => format!("{difference} behind"),
        1.. => format!("{difference} ahead"),
    }
}

async fn cluster(ctx: Context) -> Result {
    let status = ctx.call(GetStatus {}).await?;
    let cards = join_all(status.nodes.iter().map(|node| Card::load(&ctx, &status, node))).await;
    let health = Health::new(&status);
    render(&ClusterPage {
        ctx: &ctx,
        health,
        cards,
        gateways: &status.gateways,
    })
}

async fn remove(ctx: &Context, id: String) -> Result {
    let status = ctx.call(GetStatus {}).await?;
    let node = status.nodes.iter().find(|node| id.eq(&node.member.id.to_string()));
    let member = &node.ok_or_else(Error::not_found)?.member;
    let name = &member.name;

    let safeguard = Safeguard::check(ctx, Irreversible::new(name)).await?;
    if safeguard.is_met() {
        ctx.call(RemoveNode { id }).await?;
        return Ok(ctx.redirect(
            PAGE,
            &format!("{name} was removed. Stop it and delete its data directory."),
        ));
    }

    let voters = status.voters.saturating_sub(member.voter.into());
    let consequence = format!(
        "{name} stops serving clients, and can return only as a new node. Changes will then need {} of {voters} \
         voters. All administrators, including you, and all users of the web client are signed out.",
        voters / 2 + 1
    );

    render(&ConfirmationPage {
        ctx,
        verb: "Remove",
        consequence,
        back: PAGE.to_owned(),
        safeguard,
    })
}

async fn act(ctx: Context, Path((id, action)): Path<(u64, String)>) -> Result {
    let id = id.to_string();
    let (name, outcome) = match action.as_str() {
        "drain" | "force" => {
            let force = action == "force";
            let options = DrainOptions { force };
            let outcome = if force {
                "is closing its connections"
            } else {
                "is draining"
            };
            (ctx.call(DrainNode { id, options }).await?.name, outcome)
        }
        "undrain" => (ctx.call(UndrainNode { id }).await?.name, "is back in service"),
        "promote" => (ctx.call(PromoteNode { id }).await?.name, "is now a voter"),
        "demote" => (ctx.call(DemoteNode { id }).await?.name, "is now a learner"),
        "remove" => return remove(&ctx, id).await,
        _ => return Err(Error::not_found()),
    };
    Ok(ctx.redirect(PAGE, &format!("{name} {outcome}")))
}

#[derive(Template)]
#[template(path = "cluster/add.html")]
struct AddPage<'a> {
    ctx: &'a Context,
    token: String,
    /// The change request that must be approved before the token works.
    request: Option<u64>,
}

async fn add(ctx: Context) -> Result {
    let options = Default::default();
    let (token, request) = match ctx.call(CreateJoinToken { options }).await {
        Ok(created) => (created.token, None),
        Err(error) => match error
            .members
            .secrets
            .as_ref()
            .and_then(|secrets| secrets.0.get("token"))
        {
            Some(token) => (token.clone(), error.members.change_request),
            None => return Err(error),
        },
    };
    render(&AddPage {
        ctx: &ctx,
        token,
        request,
    })
}
