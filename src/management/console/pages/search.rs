//! The keyboard search over pages, actions, settings, objects, directory users, files and guides.

use std::time::Duration;

use argosy_api::files::{ListFiles, TrackingFilter};
use argosy_api::kinds::input_schema;
use argosy_model::schema::nested_fields;

use super::{docs, keys, settings};
use crate::form::labels::{default_label, noun};
use crate::html::{label, relative_time};
use crate::navigation::{all_pages, list_url, object_url};
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of objects of one kind in the results.
const MAX_OBJECTS: usize = 6;
/// Maximum number of list requests for one kind. Each scans 20,000 objects.
const MAX_REQUESTS: usize = 10;
/// Maximum length of the search text, in characters.
const MAX_TEXT_CHARS: usize = 60;
/// Shorter text is not searched for in the audit log.
const MIN_AUDIT_TEXT_BYTES: usize = 3;
/// Time that the results wait for the audit log.
const AUDIT_DEADLINE: Duration = Duration::from_secs(2);

/// Returns the route of the results.
pub fn routes() -> Router {
    Router::new().route("/console/search", get(search))
}

struct Match {
    name: String,
    category: String,
    href: String,
}

#[derive(Template)]
#[template(path = "search.html")]
struct Results<'a> {
    text: &'a str,
    matches: Vec<Match>,
}

/// A possible result, with other words that find it.
struct Candidate {
    result: Match,
    keywords: String,
}

impl Candidate {
    fn new(category: &str, name: &str, href: &str, keywords: &str) -> Self {
        let result = Match {
            name: name.to_owned(),
            category: category.to_owned(),
            href: href.to_owned(),
        };
        Self {
            result,
            keywords: keywords.to_owned(),
        }
    }

    /// Returns a rank, of which 0 is the best, if each of `wanted` starts a word of the name or a keyword.
    fn rank(&self, wanted: &[String]) -> Option<usize> {
        let name = words(&self.result.name);
        if name == wanted {
            return Some(0);
        }
        let keywords = words(&self.keywords);
        let mut rank = 1;
        for start in wanted {
            if !name.iter().any(|word| word.starts_with(start.as_str())) {
                rank += 1 + keywords.iter().position(|word| word.starts_with(start.as_str()))?;
            }
        }
        Some(rank)
    }
}

/// Splits text into words in lower case, without articles.
fn words(text: &str) -> Vec<String> {
    let words = text
        .split(|character: char| !character.is_alphanumeric())
        .map(str::to_lowercase);
    words
        .filter(|word| !matches!(word.as_str(), "" | "a" | "an" | "the"))
        .collect()
}

/// Returns the few candidates that match `text` best.
fn best(mut candidates: Vec<Candidate>, text: &str) -> Vec<Match> {
    let wanted = words(text);
    candidates.retain(|candidate| !wanted.is_empty() && candidate.rank(&wanted).is_some());
    candidates.sort_by_cached_key(|candidate| candidate.rank(&wanted));
    let results = candidates.into_iter().map(|candidate| candidate.result);
    results.take(MAX_OBJECTS).collect()
}

/// Returns the pages, actions and settings of the cluster that match `text`, or all pages if it is empty.
fn destinations(ctx: &Context, text: &str) -> Vec<Match> {
    let mut candidates = Vec::new();
    for page in all_pages().filter(|page| ctx.can_open(page)) {
        let href = format!("/console{}", page.path);
        candidates.push(Candidate::new("Page", page.label, &href, page.keywords));
    }

    candidates.push(Candidate::new(
        "Page",
        "Your profile",
        "/console/profile",
        "my own password time zone",
    ));
    candidates.push(Candidate::new(
        "Page",
        "Documentation",
        "/console/docs/SUMMARY.md",
        "help guides",
    ));

    if text.is_empty() {
        return candidates.into_iter().map(|candidate| candidate.result).collect();
    }

    for section in settings::sections(ctx) {
        candidates.push(Candidate::new(
            "Setting",
            section.label,
            &section.href,
            section.description,
        ));
    }
    candidates.extend(actions(ctx));

    let mut matches = best(candidates, text);
    for field in best(fields(ctx, Kind::Settings), text) {
        if !matches.iter().any(|found| found.name == field.name) {
            matches.push(field);
        }
    }

    matches
}

/// The kind that an action changes, its name, the page that offers it, and its keywords.
#[rustfmt::skip]
const ACTIONS: &[(Kind, &str, &str, &str)] = &[
    (Kind::JoinToken, "Add a node", "/console/cluster", "new join"),
    (Kind::JoinToken, "Drain or remove a node", "/console/cluster", "maintenance promote demote delete"),
    (Kind::BackupSchedule, "Back up the cluster", "/console/backup", "backup now download"),
    (Kind::PgpKey, "Rotate or replace a key", keys::PAGE, "renew certificate host openpgp pgp pfx"),
    (Kind::Certificate, "Request a certificate", "/console/signing-request", "csr signing buy"),
    (Kind::Tenant, "Delegate a business unit", "/console/tenant-setup", "tenant department with approval"),
    (Kind::Partner, "Import partners", "/console/partner-import", "csv spreadsheet bulk accounts"),
    (Kind::ReportSchedule, "Send a report", "/console/reports", "now monthly mail"),
    (Kind::Transfer, "Run or pause a transfer", "/console/transfers", "start stop resume retry now"),
    (Kind::Account, "Send a file again", "/console/files", "resend retry"),
    (Kind::Account, "Restore a deleted file", "/console/archive", "archive undelete erase"),
    (Kind::Account, "Reset a password", "/console/accounts", "invite unlock account"),
    (Kind::Account, "Disconnect a session", "/console/sessions", "close kick"),
    (Kind::Account, "Undo a change", "/console/changes", "revert rollback"),
];

fn actions(ctx: &Context) -> Vec<Candidate> {
    let mut actions = Vec::new();
    for kind in Kind::ALL {
        let metadata = kind.metadata();
        if ctx.can_write(kind) && ctx.can_list(kind) && metadata.is_declarative && metadata.singleton.is_none() {
            let name = format!("New {}", noun(kind.as_str()));
            let keywords = format!("add create {kind}");
            actions.push(Candidate::new("Action", &name, &ctx.creation_url(kind), &keywords));
        }
    }
    for &(kind, name, href, keywords) in ACTIONS {
        if ctx.can_write(kind) {
            actions.push(Candidate::new("Action", name, href, keywords));
        }
    }
    actions
}

/// Returns the fields of `kind`. Those of the cluster's settings lead to their tab, and the others to the list of objects.
fn fields(ctx: &Context, kind: Kind) -> Vec<Candidate> {
    let mut found: Vec<Candidate> = Vec::new();
    if !ctx.can_list(kind) || !kind.metadata().is_declarative {
        return found;
    }

    for (path, field) in nested_fields(input_schema(kind)) {
        if field["readOnly"] == true || field["x-hidden"] == true {
            continue;
        }
        let name = match field["x-label"].as_str().or(field["title"].as_str()) {
            Some(name) => name.to_owned(),
            None => default_label(path.rsplit('.').next().unwrap_or_default()),
        };

        if kind == Kind::Settings {
            let tab = settings::tab_of(&path);
            let keywords = format!("{path} {tab}");
            found.push(Candidate::new(
                &format!("Setting, {tab}"),
                &name,
                &settings::tab_url(tab),
                &keywords,
            ));
        } else if !found.iter().any(|other| other.result.name == name) {
            let category = format!("Setting of each {}", noun(kind.as_str()));
            found.push(Candidate::new(&category, &name, &list_url(kind), &path));
        }
    }

    found
}

fn guides() -> Vec<Candidate> {
    let guides =
        docs::titles().map(|(path, title)| Candidate::new("Guide", title, &format!("/console/docs/{path}"), path));
    guides.collect()
}

async fn search(ctx: Context) -> Result {
    let text: String = ctx.query.get("q").trim().chars().take(MAX_TEXT_CHARS).collect();
    let mut matches = destinations(&ctx, &text);

    for kind in Kind::ALL
        .into_iter()
        .filter(|kind| !text.is_empty() && kind.metadata().singleton.is_none())
    {
        let list = list_local(kind, first(MAX_OBJECTS));
        let found = ctx.search(list, &text, MAX_REQUESTS).await?;
        matches.extend(found.objects.iter().map(|object| Match {
            name: object.name.to_string(),
            category: label(kind.metadata().name),
            href: object_url(kind, object.name.as_str()),
        }));
    }

    if ctx.is_auditor() && text.len() >= MIN_AUDIT_TEXT_BYTES {
        let _ = tokio::time::timeout(AUDIT_DEADLINE, add_from_audit_log(&ctx, &text, &mut matches)).await;
    }

    // A partner comes before its objects of the same name.
    let partner = object_url(Kind::Partner, &text);
    matches.sort_by_key(|found| (!found.name.eq_ignore_ascii_case(&text), found.href != partner));

    if !text.is_empty() {
        matches.extend(best(guides(), &text));
        let kinds = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Settings);
        matches.extend(best(kinds.flat_map(|kind| fields(&ctx, kind)).collect(), &text));
    }

    render(&Results {
        text: ctx.query.get("q"),
        matches,
    })
}

async fn add_from_audit_log(ctx: &Context, text: &str, matches: &mut Vec<Match>) -> Result<()> {
    let users = if ctx.is_limited() {
        Vec::new()
    } else {
        super::directory::find(ctx, text, first(MAX_OBJECTS)).await?.users
    };
    matches.extend(users.into_iter().map(|user| Match {
        href: url("/console/directory", &[("q", &user.name)]),
        category: format!("User of {}", user.provider.unwrap_or_default()),
        name: user.name,
    }));

    let filter = TrackingFilter {
        name: Some(text.to_owned()),
        ..TrackingFilter::default()
    };
    let files = ctx
        .call(ListFiles {
            filter,
            period: Default::default(),
            page: first(MAX_OBJECTS),
        })
        .await?
        .files;
    matches.extend(files.into_iter().map(|file| Match {
        category: format!("File, {}", relative_time(file.arrived_at.to_rfc3339())),
        href: super::files::href(&file.id),
        name: file.name,
    }));

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_features_that_are_off_and_only_actions_of_the_role() {
        let mut ctx = Context::new(Router::new(), &http::Request::new(()).into_parts().0);
        assert!(actions(&ctx).is_empty());
        ctx.rights = AdminRole::Owner.into();
        for (text, path) in [
            ("tenant", "/resources/tenants"),
            ("approval", "/resources/settings?tab=Approval"),
            ("LDAP", "/resources/identity-providers"),
            ("add a partner", "/partners/new"),
            ("add node", "/cluster"),
            ("doctor", "/doctor"),
            ("rotate", "/keys"),
            ("back up", "/backup"),
            ("public_host", "/resources/settings?tab=General"),
            ("staleness", "/resources/settings?tab=Advanced"),
        ] {
            assert_eq!(destinations(&ctx, text)[0].href, format!("/console{path}"), "{text}");
        }
        assert!(!best(guides(), "approval").is_empty());
    }
}
