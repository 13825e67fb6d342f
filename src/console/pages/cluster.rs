//! The nodes of the cluster: their state, and adding, draining, promoting and removing them.

use argosy_model::units::TimeSpan;
use futures_util::future::join_all;

use crate::prelude::*;

const PAGE: &str = "/console/cluster";
/// Maximum number of services, and of storages, on a node's card. Those that need attention come first.
const MAX_BADGES: usize = 8;

/// Returns the routes of the cluster page.
pub fn routes() -> Router {
    Router::new()
        .route(PAGE, get(cluster))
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
    /// Summarizes the response of `/status`.
    pub fn new(status: &Value) -> Self {
        let nodes = status.items("nodes");
        let reachable = nodes.iter().filter(|node| node["state"] != "unreachable").count();
        let tolerance = match status.number("failure_tolerance") {
            0 if nodes.len() == 1 => "single node".to_owned(),
            0 => "cannot lose a voting node".to_owned(),
            1 => "can lose 1 node".to_owned(),
            count => format!("can lose {count} nodes"),
        };
        let (tone, headline) = match status.text("state").as_str() {
            "healthy" => ("ok", format!("Healthy, {tolerance}")),
            "degraded" => ("warning", format!("Degraded, {tolerance}")),
            _ => ("danger", "No quorum".to_owned()),
        };
        let counts = format!("{reachable} of {} nodes reachable.", nodes.len());
        let detail = match status["leader"].as_str() {
            Some(_) if nodes.len() == 1 => "With three nodes, the service survives the loss of one.".to_owned(),
            Some(leader) => format!("{counts} The leader is {leader}."),
            None => format!("{counts} Changes need {} voters.", status.number("voters") / 2 + 1),
        };
        Self { tone, headline, detail }
    }
}

/// Returns the CSS class for the state of a node, service or storage.
pub fn tone(state: impl AsRef<str>) -> &'static str {
    match state.as_ref() {
        "healthy" | "listening" => "ok",
        "drained" | "pending" | "full" => "warning",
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
}

/// What the page shows of one node.
struct Card<'a> {
    node: &'a Value,
    is_local: bool,
    /// The progress of the drain, or `null` if the node is not drained.
    drain: Value,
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
    async fn load(ctx: &Context, status: &Value, node: &'a Value) -> Self {
        let mut card = Self {
            node,
            is_local: node["id"] == status["node"]["id"],
            drain: Value::Null,
            actions: Vec::new(),
        };
        if node.flag("drained") {
            // The node may have stopped since it reported its status.
            let progress = ctx.get(&format!("/nodes/{}/drain", node.number("id"))).await;
            card.drain = progress.unwrap_or_default();
        }
        if ctx.role >= AdminRole::Owner {
            card.add_actions(status);
            card.actions.retain(|action| ctx.quorum || action.name == "undrain");
        }
        card
    }

    fn add_actions(&mut self, status: &Value) {
        let (node, name, voters) = (self.node, self.node.text("name"), status.number("voters"));
        let is_reachable = node["state"] != "unreachable";
        let mut add = |name, label, is_dangerous, question| {
            self.actions.push(Action {
                name,
                label,
                is_dangerous,
                question,
            })
        };
        if node.flag("drained") {
            let question = format!("Return {name} to service? It opens its ports and accepts clients again.");
            add("undrain", "Undrain", false, question);
            if self.drain["connections"] != 0 {
                let question =
                    format!("Close all client connections of {name} now? Their uploads and downloads will fail.");
                add("force", "Close connections", true, question);
            }
        } else if is_reachable {
            let mut others = status.items("nodes").iter().filter(|other| other["id"] != node["id"]);
            let consequence = match others.any(|other| other["drained"] == false) {
                true => "Leadership and jobs move to other nodes.",
                false => "No other node is in service, so no client will be able to connect.",
            };
            let question = format!(
                "Drain {name}? It stops accepting clients, and its uploads and downloads finish. {consequence} \
                 It stays drained, even after a restart, until you undrain it."
            );
            add("drain", "Drain", false, question);
        }
        let quorum = |voters: u64| format!("Changes will then need {} of {voters} voters.", voters / 2 + 1);
        if node.flag("voter") && voters > 1 {
            let question = format!("Make {name} a learner? It still serves clients, but does not vote.");
            add("demote", "Demote", false, format!("{question} {}", quorum(voters - 1)));
        } else if !node.flag("voter") && is_reachable {
            let question = format!("Make {name} a voter? It can then become the leader.");
            add(
                "promote",
                "Promote",
                false,
                format!("{question} {}", quorum(voters + 1)),
            );
        }
        if !self.is_local {
            let question = format!(
                "Remove {name} permanently? It stops serving clients, and can return only as a new node. {} \
                 All administrators, including you, and all users of the web client are signed out.",
                quorum(voters.saturating_sub(node.flag("voter").into()))
            );
            add("remove", "Remove", true, question);
        }
    }

    /// Returns the badges of the `services` or `storages`, and the number of those that are left out.
    fn badges(&self, plural: &str) -> (Vec<Badge>, usize) {
        let objects = self.node[plural].as_object().into_iter().flatten();
        let badges = objects.map(|(name, object)| {
            let state = object.text("state");
            Badge {
                href: format!("/console/resources/{plural}/{}", encode(name)),
                text: match tone(&state) {
                    "ok" => name.clone(),
                    _ => format!("{name}: {}", state.replace('-', " ")),
                },
                tone: tone(&state),
                tooltip: object["reason"]
                    .as_str()
                    .or(object["address"].as_str())
                    .unwrap_or(&state)
                    .to_owned(),
            }
        });
        let mut badges: Vec<_> = badges.collect();
        badges.sort_by_key(|badge| (badge.tone != "danger", badge.tone != "warning"));
        let omitted = badges.len().saturating_sub(MAX_BADGES);
        badges.truncate(MAX_BADGES);
        (badges, omitted)
    }

    fn clock(&self) -> String {
        let offset = self.node["clock_offset_seconds"].as_i64().unwrap_or_default();
        match offset {
            -60..=60 => "Within 1 minute".to_owned(),
            ..-60 => format!("{} behind", TimeSpan::mins(offset.unsigned_abs() / 60)),
            _ => format!("{} ahead", TimeSpan::mins(offset.unsigned_abs() / 60)),
        }
    }
}

async fn cluster(ctx: Context) -> Result {
    let status = ctx.get("/status").await?;
    let cards = join_all(status.items("nodes").iter().map(|node| Card::load(&ctx, &status, node))).await;
    let health = Health::new(&status);
    render(&ClusterPage {
        ctx: &ctx,
        health,
        cards,
    })
}

async fn act(ctx: Context, Path((id, action)): Path<(u64, String)>) -> Result {
    let (method, suffix, outcome) = match action.as_str() {
        "drain" => (Method::POST, "/drain", "is draining"),
        "force" => (Method::POST, "/drain?force=true", "is closing its connections"),
        "undrain" => (Method::POST, "/undrain", "is back in service"),
        "promote" => (Method::POST, "/promote", "is now a voter"),
        "demote" => (Method::POST, "/demote", "is now a learner"),
        "remove" => (
            Method::DELETE,
            "",
            "was removed. Stop it and delete its data directory.",
        ),
        _ => return Err(Error::not_found()),
    };
    let node = ctx.call(method, &format!("/nodes/{id}{suffix}"), &[], None).await?;
    Ok(ctx.redirect(PAGE, &format!("{} {outcome}", node.text("name"))))
}

#[derive(Template)]
#[template(path = "cluster/add.html")]
struct AddPage<'a> {
    ctx: &'a Context,
    token: Value,
}

async fn add(ctx: Context) -> Result {
    let token = ctx.post("/join-tokens", &json!({})).await?;
    render(&AddPage { ctx: &ctx, token })
}
