//! The guided form for a transfer with a partner. It also creates the partner's storage and an alert by e-mail.

use argosy_model::catalog::Storage;

use crate::prelude::*;
use crate::review;

/// The choices that create an object instead of naming one. No name contains a slash.
const NEW_SFTP: &str = "/sftp";
const NEW_FTPS: &str = "/ftp";
const NEW_MAIL_SERVER: &str = "/smtp";
/// Maximum number of storages and of mail servers to choose from.
const MAX_CHOICES: usize = 1000;

const FAILURE_EVENTS: [&str; 4] = [
    "transfer-failed",
    "transfer-blocked",
    "transfer-in-doubt",
    "deadline-missed",
];
const ALERT_SUBJECT: &str = "[Argosy] Transfer {{ fields.transfer }} needs attention";
const ALERT_BODY: &str = "{{ time }}: {{ event }} on {{ node }}\n\
    {% if path %}File: {{ path }}\n{% endif %}{% if reason %}Reason: {{ reason }}\n{% endif %}";

#[derive(Template)]
#[template(path = "transfers/new.html")]
struct NewPage<'a> {
    ctx: &'a Context,
    storages: Vec<Typed<Storage>>,
    mail_servers: Vec<Object>,
}

/// Shows the form.
pub async fn show(ctx: Context) -> Result {
    if ctx.role < Kind::Transfer.metadata().write_role {
        return Err(Error::new(StatusCode::FORBIDDEN, "only an owner can create a transfer"));
    }
    render(&NewPage {
        ctx: &ctx,
        storages: Typed::all(ctx.objects(Kind::Storage, MAX_CHOICES).await?)?,
        mail_servers: ctx.objects(Kind::SmtpServer, MAX_CHOICES).await?,
    })
}

/// Reviews the form, and creates all objects in one change once it is confirmed.
pub async fn create(ctx: Context) -> Result {
    let form = &ctx.form;
    let name = form.get("name").trim();
    let server = match is_new_server(form) {
        true => format!("{name}-server"),
        false => form.get("server").to_owned(),
    };
    let mut change = review::Change::new(format!("Create the transfer {name}"), super::href(name));
    change.put(Kind::Transfer, name, transfer(form, &server), 0);
    if is_new_server(form) {
        let mut storage = connection(form, "");
        storage["type"] = form.get("server").trim_start_matches('/').into();
        if form.get("server") == NEW_SFTP && !form.has("password") {
            storage["generate_key"] = "ed25519".into();
        }
        change.put(Kind::Storage, &server, storage, 0);
    }
    if form.has("alert") {
        let mut mail_server = form.get("mail_server").to_owned();
        if mail_server == NEW_MAIL_SERVER {
            let mut spec = connection(form, "mail_");
            (spec["security"], spec["from"]) = (form.get("mail_security").into(), form.get("mail_from").trim().into());
            mail_server = spec["host"].as_str().unwrap_or("mail").to_owned();
            change.put(Kind::SmtpServer, &mail_server, spec, 0);
        }
        let handler = json!({
            "filter": { "events": FAILURE_EVENTS, "transfers": [name] },
            "action": {
                "type": "email", "smtp_server": mail_server, "to": list(form.get("to")),
                "subject": ALERT_SUBJECT, "body": ALERT_BODY,
            },
        });
        change.put(Kind::EventHandler, &format!("{name}-failures"), handler, 0);
    }
    match review::submit(&ctx, &change).await {
        Ok(review::Step::Dialog(response)) => Ok(response),
        // Until its host key is trusted, every node reports the new storage as failed.
        Ok(review::Step::Applied(_)) if is_new_server(form) => {
            let test = url(
                &format!("/console/storages/{}/test", encode(server)),
                &[("transfer", name)],
            );
            Ok(ctx.redirect(
                &test,
                "Saved as paused. Test the connection, and then start the transfer.",
            ))
        }
        Ok(review::Step::Applied(reply)) => review::applied(&change, &reply),
        Err(error) => match locate(form, &error) {
            Some(input) => review::reject_input(&error, &input),
            None => Err(error),
        },
    }
}

/// Returns the ID of the input that the API rejected.
fn locate(form: &Fields, error: &Error) -> Option<String> {
    let is_partner = is_new_server(form) && error.members.field.as_ref()?.starts_with("objects[1]");
    let kind = error.members.object.as_ref().map(|object| object.kind);
    let input = match error.field().split('.').collect::<Vec<_>>()[..] {
        ["name"] if kind != Some(Kind::SmtpServer) => "name".to_owned(),
        ["spec", "source", "include", ..] => "include".to_owned(),
        ["spec", "action", "to", ..] => "to".to_owned(),
        ["spec", name @ ("host" | "port" | "username" | "password" | "from")] => {
            format!("{}{name}", if is_partner { "" } else { "mail_" })
        }
        _ => return None,
    };
    Some(input)
}

fn is_new_server(form: &Fields) -> bool {
    [NEW_SFTP, NEW_FTPS].contains(&form.get("server"))
}

fn transfer(form: &Fields, server: &str) -> Value {
    let folder = |storage: &str, field: &str| json!({ "storage": storage, "path": format!("/{}", form.get(field).trim().trim_matches('/')) });
    let (local, remote) = (folder(form.get("storage"), "folder"), folder(server, "server_folder"));
    let (mut source, destination) = if form.get("direction") == "pull" {
        (remote, local)
    } else {
        (local, remote)
    };
    source["include"] = json!(list(form.get("include")));
    let trigger = match form.get("when") {
        "" => json!({}),
        "manual" => json!({ "manual": true }),
        cron => json!({ "cron": cron }),
    };
    // With a server that is not trusted yet, the transfer would report a failure at once.
    json!({
        "source": source, "destinations": [destination], "trigger": trigger, "after": form.get("after"),
        "paused": is_new_server(form),
    })
}

/// Returns the address and the login of a server from the fields that begin with `prefix`, without the empty ones.
fn connection(form: &Fields, prefix: &str) -> Value {
    let mut spec = json!({});
    for field in ["host", "port", "username", "password"] {
        let value = form.get(&format!("{prefix}{field}"));
        spec[field] = match (field, value.parse::<u64>()) {
            _ if value.is_empty() => continue,
            ("port", Ok(port)) => port.into(),
            ("password", _) => value.into(),
            _ => value.trim().into(),
        };
    }
    spec
}

fn list(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}
