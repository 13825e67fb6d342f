//! The guided form that creates or edits a transfer with one destination. It can also create the partner's storage.

use argosy_api::field;
use argosy_api::kinds::storage;
use argosy_model::catalog::{Storage, Transfer, TransferSource, TransferTrigger};

use super::partners;
use crate::html::ValueExt;
use crate::navigation::form_url;
use crate::prelude::*;
use crate::review;

/// The choices that create an object instead of naming one. No name contains a slash.
const NEW_SFTP: &str = "/sftp";
const NEW_FTPS: &str = "/ftp";
/// Maximum number of storages to choose from.
const MAX_CHOICES: usize = 1000;

/// The inputs that stand for one field each, and its dotted path.
const PLAIN_INPUTS: [(&str, &str); 3] = [
    ("overwrite", "destinations.0.overwrite"),
    ("after", "after"),
    ("rename", "rename"),
];

#[derive(Template)]
#[template(path = "transfers/wizard.html")]
struct WizardPage<'a> {
    ctx: &'a Context,
    /// The transfer that is being edited.
    transfer: Option<Object>,
    values: Fields,
    has_partners: bool,
    storages: Vec<Typed<Storage>>,
}

/// Returns the inputs for the storage and the folder of the source, and then those of the destination.
fn route_inputs(direction: &str) -> [[&'static str; 2]; 2] {
    let own = ["storage", "folder"];
    let server = ["server", "server_folder"];
    match direction {
        "pull" => [server, own],
        "local" | partners::DIRECTION => [own, ["target_storage", "target_folder"]],
        _ => [own, server],
    }
}

/// Returns the values of the inputs for `spec`, or `None` if they cannot express its route or its patterns.
fn values(spec: &Value, storages: &[Typed<Storage>]) -> Option<Fields> {
    let [destination] = spec.items(field!(Transfer, destinations)) else {
        return None;
    };

    let places = [&spec[field!(Transfer, source)], destination];
    let trigger = &spec[field!(Transfer, trigger)];
    let is_remote = |place: &Value| {
        storages
            .iter()
            .find(|storage| place[field!(TransferSource, storage)] == storage.name.as_str())
            .map(|storage| storage.spec.is_remote())
    };

    let partners = partners::values(spec, destination);
    let direction = match (is_remote(places[0])?, is_remote(places[1])) {
        (false, Some(true)) => "push",
        (true, Some(false)) => "pull",
        (false, Some(false)) => "local",
        (false, None) if partners.is_some() => partners::DIRECTION,
        _ => return None,
    };

    let when = if trigger.flag(field!(TransferTrigger, manual)) {
        "manual"
    } else if trigger[field!(TransferTrigger, cron)].is_string() {
        "schedule"
    } else {
        "arrival"
    };

    let include = spec.text("source.include");
    let is_exact = list(&include).iter().eq(spec.items("source.include"))
        && places
            .iter()
            .all(|place| place[field!(TransferSource, path)] == folder_path(&place.text(field!(TransferSource, path))));
    let mut values = vec![
        ("direction", direction.to_owned()),
        ("when", when.to_owned()),
        ("include", include),
    ];

    values.extend(partners.unwrap_or_default());

    let others = [
        ("partner", "partner"),
        ("cron", "trigger.cron"),
        ("time_zone", "time_zone"),
        ("holidays", "holidays"),
        ("recursive", "source.recursive"),
        ("archive", "archive.path"),
        ("archive_storage", "archive.storage"),
    ];
    values.extend(
        PLAIN_INPUTS
            .iter()
            .chain(&others)
            .map(|(input, path)| (*input, spec.text(path))),
    );

    for (place, [storage, folder]) in places.into_iter().zip(route_inputs(direction)) {
        values.extend([
            (storage, place.text(field!(TransferSource, storage))),
            (folder, place.text(field!(TransferSource, path))),
        ]);
    }

    is_exact.then(|| {
        Fields(
            values
                .into_iter()
                .map(|(input, value)| (input.to_owned(), value))
                .collect(),
        )
    })
}

async fn edited(ctx: &Context, name: Option<Path<String>>) -> Result<Option<Object>> {
    if !ctx.rights.may_write(Kind::Transfer) {
        return Err(Error::new(
            StatusCode::FORBIDDEN,
            "only an owner can create or change a transfer",
        ));
    }
    match name {
        Some(name) => ctx.object(Kind::Transfer, &name).await.map(Some),
        None => Ok(None),
    }
}

/// Shows the form.
pub async fn show(ctx: Context, name: Option<Path<String>>) -> Result {
    let transfer = edited(&ctx, name).await?;
    let has_partners = !ctx.objects(Kind::Partner, 1).await?.is_empty();
    let mut storages = Typed::all(ctx.objects(Kind::Storage, MAX_CHOICES).await?)?;
    storages.sort_by_key(|storage| storage.name.as_str() != "files");
    let values = match &transfer {
        Some(transfer) => match values(&transfer.spec, &storages) {
            Some(values) => values,
            None => return Ok(ctx.redirect(&form_url(Kind::Transfer, transfer.name.as_str()), "")),
        },
        None => Fields::parse(&format!(
            "direction=push&cron=0 6 * * *&key_edi=true&partner={}",
            encode(ctx.query.get("partner"))
        )),
    };
    render(&WizardPage {
        ctx: &ctx,
        has_partners,
        transfer,
        values,
        storages,
    })
}

/// Reviews the form, and writes all objects in one change once it is confirmed.
pub async fn submit(ctx: Context, name: Option<Path<String>>) -> Result {
    let form = &ctx.form;
    let existing = edited(&ctx, name).await?;
    let name = existing
        .as_ref()
        .map_or(form.get("name").trim(), |transfer| transfer.name.as_str());
    // An empty folder would be the entire storage.
    let required = [
        ("folder", true),
        ("target_folder", form.is("direction", "local")),
        ("archive", form.is("after", "archive") && form.has("archive_storage")),
        ("cron", form.is("when", "schedule")),
        (
            "partner_group",
            form.is("direction", partners::DIRECTION) && form.is("chosen_by", "group"),
        ),
    ];
    if let Some((input, _)) = required
        .iter()
        .find(|(input, is_needed)| *is_needed && form.trimmed(input).is_none())
    {
        return review::reject_input(&Error::invalid("this is required"), input);
    }

    let server = if is_new_server(form) {
        format!("{name}-server")
    } else {
        form.get("server").to_owned()
    };

    let (verb, spec) = existing
        .as_ref()
        .map_or(("Create", json!({ "destinations": [{}] })), |transfer| {
            ("Change", transfer.spec.clone())
        });
    let mut change = review::Change::new(format!("{verb} the transfer {name}"), super::href(name));
    change.put(
        Kind::Transfer,
        name,
        transfer(spec, form, &server),
        form.get("revision").parse().unwrap_or_default(),
    );

    if is_new_server(form) {
        let mut storage = connection(form);
        storage[field!(Storage, partner)] = form.trimmed("partner").into();
        storage["type"] = form.get("server").trim_start_matches('/').into();
        if form.get("server") == NEW_SFTP && !form.has("password") {
            storage[field!(storage::Input, generate_key)] = "ed25519".into();
        }
        change.put(Kind::Storage, &server, storage, 0);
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
    let input = match error.field().split('.').collect::<Vec<_>>()[..] {
        ["name"] => "name".to_owned(),
        ["spec", "source", "include", ..] => "include".to_owned(),
        ["spec", "source", "regex"] => "regex".to_owned(),
        ["spec", .., "partner_group"] => "partner_group".to_owned(),
        ["spec", .., "partner_key", "name"] if !form.is("chosen_by", "name") => "key_xml".to_owned(),
        ["spec", .., "partner_key", field] => format!("key_{field}"),
        ["spec", "trigger", "cron"] => "cron".to_owned(),
        ["spec", name @ ("archive" | "partner" | "rename" | "time_zone"), ..] => name.to_owned(),
        ["spec", name @ ("host" | "port" | "username" | "password")] if is_partner => name.to_owned(),
        _ => return None,
    };
    Some(input)
}

fn is_new_server(form: &Fields) -> bool {
    ["push", "pull"].contains(&form.get("direction")) && [NEW_SFTP, NEW_FTPS].contains(&form.get("server"))
}

fn folder_path(text: &str) -> String {
    format!("/{}", text.trim().trim_matches('/'))
}

/// Returns `spec` with the values of the form. What the form does not ask about stays as it is.
fn transfer(mut spec: Value, form: &Fields, server: &str) -> Value {
    let mut set = |path: &str, value: Value| {
        let field = path
            .split('.')
            .try_fold(&mut spec, |parent, key| match key.parse::<usize>() {
                Ok(index) => parent.get_mut(index),
                Err(_) => Some(&mut parent[key]),
            });
        if let Some(field) = field {
            *field = value;
        }
    };

    for (place, [storage, folder]) in ["source", "destinations.0"]
        .into_iter()
        .zip(route_inputs(form.get("direction")))
    {
        set(
            &format!("{place}.storage"),
            if storage == "server" { server } else { form.get(storage) }.into(),
        );
        set(&format!("{place}.path"), folder_path(form.get(folder)).into());
    }

    for (input, path) in PLAIN_INPUTS.into_iter().filter(|(input, _)| form.has(input)) {
        set(path, form.trimmed(input).into());
    }
    if !form.all("partner").is_empty() {
        set("partner", form.trimmed("partner").into());
    }

    set("source.include", list(form.get("include")).into());
    set("source.recursive", form.has("recursive").into());

    set("trigger.manual", form.is("when", "manual").into());
    let cron = if form.is("when", "schedule") {
        form.trimmed("cron")
    } else {
        None
    };
    set("trigger.cron", cron.into());
    if form.is("when", "schedule") {
        set("time_zone", form.trimmed("time_zone").into());
    } else {
        set("holidays", Value::Null);
    }
    if form.is("when", "schedule") || form.is("when", "manual") {
        set("trigger.interval", Value::Null);
    }

    set("archive.storage", form.trimmed("archive_storage").into());
    set("archive.path", folder_path(form.get("archive")).into());
    if form.trimmed("archive").is_none() {
        set("archive", Value::Null);
    }
    for unused in ["archive", "rename"]
        .into_iter()
        .filter(|action| !form.is("after", action))
    {
        set(unused, Value::Null);
    }

    // With a server that is not trusted yet, the transfer would report a failure at once.
    if is_new_server(form) {
        set("paused", true.into());
    }

    partners::apply(&mut spec, form);
    spec
}

/// Returns the address and the login of a server, without the empty fields.
fn connection(form: &Fields) -> Value {
    let mut spec = json!({});
    for field in ["host", "port", "username", "password"] {
        let value = form.get(field);
        spec[field] = match (field, value.parse::<u64>()) {
            _ if value.is_empty() => continue,
            ("port", Ok(port)) => port.into(),
            ("password", _) => value.into(),
            _ => value.trim().into(),
        };
    }
    spec
}

/// Splits `text` at the commas that are not within the braces of a glob or the slashes of a regular expression.
fn list(text: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut is_in_regex = false;
    let is_separator = |character| {
        match character {
            '/' => is_in_regex = !is_in_regex,
            '{' if !is_in_regex => depth += 1,
            '}' if !is_in_regex => depth -= 1,
            _ => {}
        }
        character == ',' && depth == 0 && !is_in_regex
    };
    text.split(is_separator)
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .collect()
}
