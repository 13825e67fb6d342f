//! The list of partners, the most urgent first.

use argosy_api::partner_removal::ListDeletedPartners;
use argosy_api::partners::{Connection, ListPartnerHealth, PartnerHealth, PartnerSummary};

use super::selection;
use super::show::{health_label, health_tone};
use crate::filters::Chip;
use crate::navigation::object_url;
use crate::prelude::*;

/// Partners per page, and so per selection.
pub(super) const PAGE_SIZE: usize = 50;

/// The order of the list.
const BY_URGENCY: [PartnerHealth; 6] = [
    PartnerHealth::Failing,
    PartnerHealth::Warning,
    PartnerHealth::Unknown,
    PartnerHealth::Unused,
    PartnerHealth::Healthy,
    PartnerHealth::Disabled,
];

const CONNECTIONS: [Connection; 3] = [Connection::Login, Connection::Server, Connection::As2];

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/partners", get(list).post(selection::submit))
}

fn connection_label(connection: Connection) -> &'static str {
    match connection {
        Connection::Login => "They connect to us",
        Connection::Server => "We connect to them",
        Connection::As2 => "AS2",
        Connection::Unknown => "Other",
    }
}

fn describe_connections(partner: &PartnerSummary) -> String {
    let labels = partner.connections.iter().copied().map(connection_label);
    Vec::from_iter(labels).join(", ")
}

/// Returns the text by which the list is sorted. It is also the cursor.
fn sort_key(partner: &PartnerSummary) -> String {
    let rank = BY_URGENCY.iter().position(|health| *health == partner.health);
    format!("{}:{}", rank.unwrap_or_default(), partner.name)
}

/// The part of the list that a query selects.
struct Listing {
    partners: Vec<PartnerSummary>,
    next: Option<String>,
    /// The filters by health. Each counts the partners that match the other filters.
    health_chips: Vec<Chip>,
    connection_chips: Vec<Chip>,
}

impl Listing {
    fn new(ctx: &Context, mut partners: Vec<PartnerSummary>) -> Result<Self> {
        let text = ctx.query.get("q").trim().to_lowercase();
        partners.retain(|partner| {
            format!("{} {} {}", partner.name, partner.company, partner.identifiers.join(" "))
                .to_lowercase()
                .contains(&text)
        });
        if let Some(connection) = ctx.query.choice::<Connection>("connection")? {
            partners.retain(|partner| partner.connections.contains(&connection));
        }

        let health_chips = health_chips(ctx, &partners);
        if let Some(health) = ctx.query.choice::<PartnerHealth>("health")? {
            partners.retain(|partner| partner.health == health);
        }

        partners.retain(|partner| sort_key(partner).as_str() > ctx.query.get("after"));
        partners.sort_by_cached_key(sort_key);
        let next = (partners.len() > PAGE_SIZE).then(|| sort_key(&partners[PAGE_SIZE - 1]));
        partners.truncate(PAGE_SIZE);

        Ok(Self {
            partners,
            next,
            health_chips,
            connection_chips: connection_chips(ctx),
        })
    }
}

fn health_chips(ctx: &Context, partners: &[PartnerSummary]) -> Vec<Chip> {
    let mut chips = vec![ctx.chip(&format!("All ({})", partners.len()), &[("health", "")])];
    for health in BY_URGENCY {
        let count = partners.iter().filter(|partner| partner.health == health).count();
        let label = format!("{} ({count})", health_label(&health));
        let chip = ctx.chip(&label, &[("health", health.to_string().as_str())]);

        if count > 0 || chip.is_current {
            chips.push(chip);
        }
    }
    chips
}

fn connection_chips(ctx: &Context) -> Vec<Chip> {
    let mut chips = vec![ctx.chip("Any connection", &[("connection", "")])];
    for connection in CONNECTIONS {
        let value = connection.to_string();
        chips.push(ctx.chip(connection_label(connection), &[("connection", value.as_str())]));
    }
    chips
}

#[derive(Template)]
#[template(path = "partners/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    listing: Listing,
    has_partners: bool,
    has_deleted: bool,
}

async fn list(ctx: Context) -> Result {
    let partners = ctx.call(ListPartnerHealth {}).await?.partners;

    let read = Default::default();
    let deleted = ctx.call(ListDeletedPartners { read }).await?;

    render(&ListPage {
        ctx: &ctx,
        has_partners: !partners.is_empty(),
        has_deleted: !deleted.partners.is_empty(),
        listing: Listing::new(&ctx, partners)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(name: &str, health: &str, connection: &str) -> PartnerSummary {
        let fields = json!({ "name": name, "company": "Corp", "health": health, "connections": [connection] });
        serde_json::from_value(fields).unwrap()
    }

    fn select(query: &str, partners: &[PartnerSummary]) -> Listing {
        let request = http::Request::get(format!("/console/partners?{query}"));
        let ctx = Context::new(Router::new(), &request.body(()).unwrap().into_parts().0);
        Listing::new(&ctx, partners.to_vec()).unwrap()
    }

    #[test]
    fn filters_and_puts_the_most_urgent_first() {
        let partners = [
            summary("acme", "healthy", "login"),
            summary("bank", "warning", "server"),
            summary("cargo", "disabled", "as2"),
            summary("dock", "failing", "login"),
            summary("east", "unused", "login"),
        ];

        for (query, expected) in [
            ("", "dock bank east acme cargo"),
            ("health=unused", "east"),
            ("connection=login", "dock east acme"),
            ("connection=login&health=warning", ""),
            ("q=BANK+corp", "bank"),
        ] {
            let found = select(query, &partners).partners;
            let names = Vec::from_iter(found.iter().map(|partner| partner.name.as_str()));
            assert_eq!(names.join(" "), expected, "{query}");
        }
    }

    #[test]
    fn pages_have_each_partner_once() {
        let health = |number: usize| ["healthy", "failing", "unused"][number % 3];
        let partners = Vec::from_iter((0..160).map(|number| summary(&format!("p{number}"), health(number), "login")));

        let mut keys = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(after) = cursor {
            let page = select(&format!("after={after}"), &partners);
            keys.extend(page.partners.iter().map(sort_key));
            cursor = page.next;
        }

        assert_eq!(keys.len(), partners.len());
        assert!(keys.is_sorted_by(|left, right| left < right));
    }
}
