//! The common uses of event handlers. Each opens a form that is filled in.

use argosy_events::{EventType, FileVerb};

use crate::prelude::*;

struct Recipe {
    title: &'static str,
    description: &'static str,
    /// The proposed name of the handler.
    name: &'static str,
    /// The types of events, or none for all.
    events: &'static [EventType],
    /// Further fields, as a query. The action is an e-mail unless they set its type.
    fields: &'static str,
}

#[rustfmt::skip]
const RECIPES: [Recipe; 6] = [
    Recipe { title: "Tell someone when a partner uploads", description: "An e-mail for each file that has arrived.",
        name: "arrival-mail", events: &[EventType::File(FileVerb::Arrived)], fields: "" },
    Recipe { title: "Tell someone when something fails", description: "An e-mail for failed transfers, missing files and viruses.",
        name: "failure-mail", events: &[EventType::TransferFailed, EventType::TransferBlocked, EventType::TransferInDoubt,
            EventType::DeadlineMissed, EventType::File(FileVerb::Infected)], fields: "" },
    Recipe { title: "Confirm receipt to the partner", description: "An e-mail to the account that sent the file.",
        name: "receipt", events: &[EventType::File(FileVerb::Arrived)], fields: "action.to_account=true" },
    Recipe { title: "Send to a SIEM", description: "Every event, by syslog over TLS, as JSON or CEF.",
        name: "siem", events: &[], fields: "action.type=syslog&action.transport=tls" },
    Recipe { title: "Call a webhook when a file arrives", description: "An HTTP request that starts work in another system.",
        name: "arrival-webhook", events: &[EventType::File(FileVerb::Arrived)], fields: "action.type=webhook" },
    Recipe { title: "Record events in a database", description: "Every event, in PostgreSQL, MySQL or SQLite.",
        name: "database", events: &[], fields: "action.type=database" },
];

/// Returns the dotted paths and values that the recipe `name` fills in.
pub fn fields(name: &str) -> Fields {
    let Some(recipe) = RECIPES.iter().find(|recipe| recipe.name == name) else {
        return Fields::default();
    };
    let mut fields = Fields::parse(recipe.fields);
    for event in recipe.events {
        fields.0.push(("filter.events".to_owned(), event.name().to_owned()));
    }
    fields
}

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/recipes", get(show))
}

#[derive(Template)]
#[template(path = "handlers/recipes.html")]
struct RecipesPage<'a> {
    ctx: &'a Context,
    has_mail_server: bool,
}

impl RecipesPage<'_> {
    fn needs_mail_server(&self, recipe: &Recipe) -> bool {
        !self.has_mail_server && !recipe.fields.contains("action.type")
    }

    /// A tenant has only e-mail and webhook handlers, and cannot add a mail server.
    fn is_offered(&self, recipe: &Recipe) -> bool {
        if self.ctx.is_limited() {
            return !recipe.events.is_empty() && !self.needs_mail_server(recipe);
        }
        // The operators of the cluster are notified without a handler.
        !recipe.events.contains(&EventType::TransferFailed)
    }

    fn href(&self, recipe: &Recipe) -> String {
        let form = url(
            "/console/resources/event-handlers/new",
            &[("name", recipe.name), ("recipe", recipe.name)],
        );
        if self.needs_mail_server(recipe) {
            url("/console/resources/smtp-servers/new?name=mail", &[("back", &form)])
        } else {
            form
        }
    }
}

async fn show(ctx: Context) -> Result {
    let has_mail_server = !ctx.objects(Kind::SmtpServer, 1).await?.is_empty();
    render(&RecipesPage {
        ctx: &ctx,
        has_mail_server,
    })
}
