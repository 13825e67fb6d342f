//! Turns each remedy into a link or a form. A remedy that the role may not use gets none.

use argosy_api::alerts::{Alert, AlertFile, Cause, Explanation, Remedy, RemedyAction};
use argosy_api::files::{LocationRole, TrackedFile};
use argosy_model::catalog::StoragePath;
use argosy_util::crypto::short_hash;
use argosy_util::text::{plural, visible};

use super::actions::{self, SourceFile};
use super::file_name;
use crate::navigation::{form_url, object_url};
use crate::pages::folders::file_href;
use crate::prelude::*;

/// The question before one alert is dismissed.
const DISMISS_QUESTION: &str = "Dismiss this alert? It opens again only if a further file is affected.";

/// A link, or a form with one button.
#[derive(Template)]
#[template(path = "alerts/button.html")]
pub struct Button {
    label: String,
    href: String,
    /// The hidden fields of the form. A link has none.
    fields: Vec<Field>,
    /// The confirmation, or an empty string.
    question: String,
    is_primary: bool,
}

#[derive(Debug)]
struct Field {
    name: &'static str,
    value: String,
}

impl Button {
    fn link(label: &str, href: String) -> Self {
        Self {
            label: label.to_owned(),
            href,
            fields: Vec::new(),
            question: String::new(),
            is_primary: false,
        }
    }

    fn form(ctx: &Context, label: &str, href: String) -> Self {
        Self::link(label, href).with("back", ctx.here())
    }

    fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        let value = value.to_string();
        self.fields.push(Field { name, value });
        self
    }

    fn asking(mut self, question: impl ToString) -> Self {
        self.question = question.to_string();
        self
    }

    /// Returns an ID that depends on what the form does, so that a refresh cannot change that during a confirmation.
    fn element_id(&self) -> String {
        let effect = format!("{} {:?}", self.href, self.fields);
        format!("remedy-{:016x}", short_hash(effect.as_bytes()))
    }
}

/// Returns the buttons of an alert. Those for a file are among them if it is the only one.
pub fn of_alert(ctx: &Context, explanation: &Explanation, only_file: Option<&AlertFile>) -> Vec<Button> {
    ranked(explanation, |remedy| {
        if needs_file(explanation, remedy) {
            on_file(ctx, explanation, remedy, only_file?)
        } else {
            on_object(ctx, explanation, remedy)
        }
    })
}

/// Returns the buttons beside one of several files of an alert.
pub fn of_listed_file(ctx: &Context, explanation: &Explanation, file: &AlertFile) -> Vec<Button> {
    let remedies = explanation.remedies.iter();
    let remedies = remedies.filter(|remedy| needs_file(explanation, remedy));
    remedies
        .filter_map(|remedy| on_file(ctx, explanation, remedy, file))
        .collect()
}

/// Returns the buttons on the page of a file.
pub fn of_tracked_file(ctx: &Context, explanation: &Explanation, file: &TrackedFile) -> Vec<Button> {
    ranked(explanation, |remedy| {
        let is_retry = remedy.action == RemedyAction::Retry && explanation.cause == Some(Cause::Failed);
        if !is_retry && !needs_file(explanation, remedy) {
            return on_object(ctx, explanation, remedy);
        }

        match locate(file, remedy) {
            Some(location) => {
                let copy = AlertFile::new(location.clone(), Some(file.id.clone()));
                on_file(ctx, explanation, remedy, &copy)
            }
            // The transfer has moved it to its error folder, and has no record of it.
            None if is_retry && ctx.can_operate() => Some(
                Button::form(ctx, &remedy.label, "/console/files".to_owned())
                    .with("only", &file.id)
                    .with("transfer", &remedy.object.name)
                    .asking("Deliver this file again?"),
            ),
            None => None,
        }
    })
}

/// Returns the buttons for all `alerts` of one cause. Only the files that those in `shown` name are released.
pub fn of_group(ctx: &Context, alerts: &[Alert], shown: &[Alert]) -> Vec<Button> {
    let mut buttons = Vec::new();
    if !ctx.can_operate() {
        return buttons;
    }

    let retried = ids_offering(alerts, RemedyAction::Retry);
    if retried.len() > 1 {
        buttons.push(Button::form(ctx, "Try all again", actions::href("retry")).with("alerts", retried.join(",")));
    }

    let held = held_files(shown);
    if held.len() > 1 {
        let files = plural(held.len() as u64, "file");
        let mut button = Button::form(ctx, &format!("Release {files}"), actions::href("release"));
        for file in held {
            button = button.with("file", json!(file));
        }
        buttons.push(button.asking(format!(
            "Release the {files} that are listed here? They are sent at once."
        )));
    }

    let dismissed = ids_offering(alerts, RemedyAction::Dismiss);
    if dismissed.len() > 1 {
        let count = dismissed.len();
        let question = format!("Dismiss {count} alerts? Each opens again only if a further file is affected.");
        let button = Button::form(ctx, "Dismiss all", actions::href("dismiss"));
        buttons.push(button.with("alerts", dismissed.join(",")).asking(question));
    }

    buttons
}

/// Returns the IDs of the alerts to which `action` applies as a whole.
fn ids_offering(alerts: &[Alert], action: RemedyAction) -> Vec<&str> {
    let offers = |alert: &&Alert| {
        let mut remedies = alert.explanation.remedies.iter();
        remedies.any(|remedy| remedy.action == action && !needs_file(&alert.explanation, remedy))
    };
    alerts.iter().filter(offers).map(|alert| alert.id.as_str()).collect()
}

fn held_files(alerts: &[Alert]) -> Vec<SourceFile> {
    let mut held = Vec::new();
    for alert in alerts {
        let mut remedies = alert.explanation.remedies.iter();
        if let Some(remedy) = remedies.find(|remedy| remedy.action == RemedyAction::Release) {
            let others = alert.files.iter().filter(|file| !is_own(&alert.explanation, file));
            held.extend(others.map(|file| SourceFile::new(remedy, file)));
        }
    }
    held
}

fn is_own(explanation: &Explanation, file: &AlertFile) -> bool {
    file.id.as_ref().is_some_and(|id| explanation.own_files.contains(id))
}

/// Returns the buttons in the order of the remedies. The first is the primary one, unless it only dismisses.
fn ranked(explanation: &Explanation, button_of: impl Fn(&Remedy) -> Option<Button>) -> Vec<Button> {
    let mut buttons = Vec::new();
    for remedy in &explanation.remedies {
        if let Some(mut button) = button_of(remedy) {
            button.is_primary = buttons.is_empty() && remedy.action != RemedyAction::Dismiss;
            buttons.push(button);
        }
    }
    buttons
}

/// Returns whether a remedy applies to one file at a time.
fn needs_file(explanation: &Explanation, remedy: &Remedy) -> bool {
    match remedy.action {
        RemedyAction::Skip
        | RemedyAction::Rename
        | RemedyAction::Delete
        | RemedyAction::Release
        | RemedyAction::Assign
        | RemedyAction::Restore => true,
        RemedyAction::Retry => explanation.cause == Some(Cause::InDoubt),
        _ => false,
    }
}

/// Returns the copy of `file` to which `remedy` applies, unless that is unclear.
fn locate<'a>(file: &'a TrackedFile, remedy: &Remedy) -> Option<&'a StoragePath> {
    let is_source = |location: &&StoragePath| {
        let mut deliveries = file.deliveries.iter();
        remedy.object.kind == Kind::Transfer
            && deliveries.any(|to| to.transfer == remedy.object.name && to.source.location == **location)
    };

    let copies = file.copies.iter().filter(|copy| copy.role != LocationRole::Archived);
    let locations = Vec::from_iter(copies.map(|copy| &copy.location));
    if let Some(source) = locations.iter().copied().find(is_source) {
        return Some(source);
    }

    // A resend is held where its copy is.
    if matches!(remedy.action, RemedyAction::Release | RemedyAction::Skip) && file.resent_by.is_some() {
        let archived = file.copies.iter().find(|copy| copy.role == LocationRole::Archived);
        return archived.map(|copy| &copy.location);
    }

    match locations[..] {
        [only] if matches!(remedy.action, RemedyAction::Rename | RemedyAction::Delete) => Some(only),
        _ => None,
    }
}

fn on_object(ctx: &Context, explanation: &Explanation, remedy: &Remedy) -> Option<Button> {
    if !ctx.can_operate() {
        return None;
    }

    let label = remedy.label.as_str();
    let kind = remedy.object.kind;
    let name = remedy.object.name.as_str();

    let on_alert = |action: &str| {
        let id = explanation.alert.as_ref()?;
        Some(Button::form(ctx, label, actions::href(action)).with("alerts", id))
    };
    let on_key = |action: &str| {
        let button = Button::form(ctx, label, actions::href(action));
        button.with("kind", kind).with("object", name)
    };

    match remedy.action {
        RemedyAction::Edit if ctx.can_write(kind) && explanation.cause == Some(Cause::LoginRefused) => {
            let page = crate::pages::server_password::href(kind, name);
            Some(Button::link(label, url(&page, &[("back", ctx.here())])))
        }
        RemedyAction::Edit if ctx.can_write(kind) => {
            Some(Button::link(label, url(&form_url(kind, name), &[("back", ctx.here())])))
        }
        RemedyAction::Test => test(ctx, remedy),
        RemedyAction::Retry => on_alert("retry"),
        RemedyAction::Resume if matches!(kind, Kind::Transfer | Kind::Partner) => Some(on_key("resume")),
        RemedyAction::Run => Some(on_key("run").asking("Send all files that wait for this transfer?")),
        RemedyAction::Enable if ctx.can_write(kind) => Some(on_key("enable")),
        RemedyAction::Dismiss => Some(on_alert("dismiss")?.asking(DISMISS_QUESTION)),
        _ => None,
    }
}

/// Returns the button for a test, whose result is a page.
fn test(ctx: &Context, remedy: &Remedy) -> Option<Button> {
    let label = remedy.label.as_str();
    let page = object_url(remedy.object.kind, remedy.object.name.as_str());

    match remedy.object.kind {
        Kind::Partner => {
            let question =
                "The test may write a hidden file to the partner’s server, or send an AS2 message. Continue?";
            Some(Button::form(ctx, label, page).asking(question))
        }
        Kind::Storage if ctx.can_write(Kind::Storage) => Some(Button::form(ctx, label, format!("{page}/test"))),
        // Its page has a test for each server.
        Kind::Transfer if page != ctx.uri.path() => Some(Button::link(label, page)),
        _ => None,
    }
}

fn on_file(ctx: &Context, explanation: &Explanation, remedy: &Remedy, file: &AlertFile) -> Option<Button> {
    if !ctx.can_operate() {
        return None;
    }

    let location = &file.location;
    let label = remedy.label.as_str();
    let name = visible(file_name(location));

    let open = |fragment: &str| {
        let page = url(&file_href(location), &[("back", ctx.here())]);
        Button::link(label, format!("{page}#{fragment}"))
    };
    let change = |action: &str| {
        let file = SourceFile::new(remedy, file);
        Button::form(ctx, label, actions::href(action)).with("file", json!(file))
    };

    let button = match remedy.action {
        RemedyAction::Assign if ctx.can_write(Kind::Partner) => {
            let key = file.key.as_deref().unwrap_or_default();
            let query = [("key", key), ("back", ctx.here())];
            Button::link(label, url(crate::pages::identifier::PATH, &query))
        }
        RemedyAction::Rename => open("rename"),
        RemedyAction::Delete => open("delete"),
        RemedyAction::Restore => Button::form(ctx, label, "/console/archive/unread".to_owned())
            .with("path", location)
            .with("id", file.id.as_deref().unwrap_or_default()),
        RemedyAction::Retry if explanation.cause == Some(Cause::InDoubt) => change("retry-files").asking(format!(
            "The recipient may already have {name}, so ask them first. Send it again?"
        )),
        RemedyAction::Retry => change("retry-files"),
        RemedyAction::Skip => change("skip").asking(format!(
            "Give up {name}? It stays in the source, and is ignored until it changes."
        )),
        RemedyAction::Release if !is_own(explanation, file) => {
            change("release").asking(format!("Release {name}? It is sent at once."))
        }
        _ => return None,
    };
    Some(button)
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::ObjectKey;

    use super::*;

    #[test]
    fn offers_what_the_role_may_do_and_acts_on_files_only_by_name() {
        use RemedyAction::{Dismiss, Edit, Release, Rename, Retry, Skip};

        let file = json!({ "location": { "storage": "files", "path": "/in/a.csv" }, "id": null });
        let file: AlertFile = serde_json::from_value(file).unwrap();
        let remedy = |action| Remedy {
            action,
            object: ObjectKey::new(Kind::Transfer, &"orders".parse().unwrap()),
            label: String::new(),
            command: String::new(),
        };

        // The end of the button's URL for an alert with one file, and for one with several.
        for (cause, action, of_one, of_several) in [
            (Cause::Unreachable, Retry, "/alerts/retry", Some("/alerts/retry")),
            (Cause::Failed, Retry, "/alerts/retry", Some("/alerts/retry")),
            (Cause::InDoubt, Retry, "/alerts/retry-files", None),
            (Cause::InDoubt, Skip, "/alerts/skip", None),
            (Cause::Held, Release, "/alerts/release", None),
            (Cause::Unmatched, Rename, "#rename", None),
            (Cause::Unmatched, Edit, "console", Some("console")),
            (Cause::Late, Dismiss, "/alerts/dismiss", Some("/alerts/dismiss")),
        ] {
            let explanation = Explanation {
                cause: Some(cause),
                alert: Some("1".to_owned()),
                remedies: vec![remedy(action)],
                ..Explanation::default()
            };
            let request = http::Request::get("/console").body(()).unwrap();
            let mut ctx = Context::new(Router::new(), &request.into_parts().0);
            assert!(of_alert(&ctx, &explanation, Some(&file)).is_empty(), "{action:?}");

            ctx.rights = AdminRole::Owner.into();
            let button = of_alert(&ctx, &explanation, Some(&file)).remove(0);
            assert!(button.href.ends_with(of_one), "{}", button.href);
            assert_eq!(button.is_primary, action != Dismiss);

            let shared = of_alert(&ctx, &explanation, None);
            let beside = of_listed_file(&ctx, &explanation, &file);
            match of_several {
                Some(end) => assert!(shared[0].href.ends_with(end) && beside.is_empty(), "{action:?}"),
                None => assert!(shared.is_empty() && beside[0].href == button.href, "{action:?}"),
            }
        }
    }
}
