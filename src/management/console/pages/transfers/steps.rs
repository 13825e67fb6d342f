//! Adds, edits, moves and removes one step of a transfer. The rest of its spec is written back unchanged.
//!
//! The field `to` is the index of the destination whose steps are meant, and `step` is the index of an existing step.

use argosy_api::field;
use argosy_model::catalog::{PgpKey, Transfer};

use crate::form::draft::{Submission, alternatives};
use crate::form::form_schema;
use crate::form::widgets::Builder;
use crate::html::ValueExt;
use crate::prelude::*;
use crate::review::{self, Change};

/// Maximum number of keys to choose from.
const MAX_KEYS: usize = 1000;
const ENCRYPT: &str = "pgp-encrypt";

/// The type, title and purpose of each step.
pub const TYPES: [(&str, &str, &str); 9] = [
    (ENCRYPT, "Encrypt with OpenPGP", "Only the partner can read the files."),
    ("pgp-decrypt", "Decrypt OpenPGP", "For files encrypted to your key."),
    ("scan", "Scan for viruses", "Infected files are not delivered."),
    ("pgp-sign", "Sign with OpenPGP", "Without encrypting."),
    (
        "pgp-verify",
        "Verify a signature",
        "For OpenPGP files that are only signed.",
    ),
    ("convert", "Convert text", "Character sets, line endings and records."),
    ("zip", "Zip", "With or without a password."),
    ("unzip", "Unzip", "Delivers the files in an archive."),
    ("script", "Run a script", "It can check or change each file."),
];

/// Returns what the steps of a type are called.
pub fn title(step_type: &str) -> &'static str {
    let known = TYPES.iter().find(|(name, ..)| *name == step_type);
    known.map_or("Add a step", |(_, title, _)| *title)
}

/// The step that a request is about.
struct Target {
    transfer: Object,
    /// The dotted path of its list within the spec.
    list: String,
    index: usize,
    exists: bool,
    /// The stored step, or only the type of a new one.
    step: Value,
}

impl Target {
    fn new(transfer: Object, fields: &Fields) -> Result<Self> {
        let number = |name: &str| fields.get(name).parse::<usize>().map_err(|_| Error::not_found());
        let list = if fields.has("to") {
            format!("destinations.{}.steps", number("to")?)
        } else {
            "steps".to_owned()
        };

        let steps = transfer.spec.items(&list);
        let exists = fields.has("step");
        let index = if exists {
            number("step")?
        } else {
            // No other step can work on an encrypted file.
            steps.len() - usize::from(steps.last().is_some_and(|last| last["type"] == ENCRYPT))
        };

        let step = if exists {
            steps.get(index).cloned().ok_or_else(Error::not_found)?
        } else {
            json!({ "type": fields.get("type") })
        };

        Ok(Self {
            transfer,
            list,
            index,
            exists,
            step,
        })
    }

    fn title(&self) -> &'static str {
        title(&self.step.text("type"))
    }

    /// Returns whether the form asks only for the keys, instead of being generated.
    fn is_new_encryption(&self) -> bool {
        !self.exists && self.step["type"] == ENCRYPT
    }

    fn schema(&self) -> Result<Value> {
        let schema = form_schema(Kind::Transfer, &self.transfer.spec);
        let types = alternatives(schema.at("properties.steps.items"));
        let chosen = types.into_iter().find(|(name, _)| self.step["type"] == *name);
        chosen.map(|(_, schema)| schema.clone()).ok_or_else(Error::not_found)
    }

    /// Returns the change in which `edit` is applied to the list of steps.
    fn change(&self, verb: &str, edit: impl FnOnce(&mut Vec<Value>)) -> Result<Change> {
        let mut steps = self.transfer.spec.items(&self.list).to_vec();
        edit(&mut steps);
        let mut spec = self.transfer.spec.clone();
        let pointer = format!("/{}", self.list.replace('.', "/"));
        let parent = spec.pointer_mut(pointer.trim_end_matches("/steps"));
        parent.ok_or_else(Error::not_found)?[field!(Transfer, steps)] = steps.into();
        let name = self.transfer.name.as_str();
        let mut change = Change::new(format!("{verb} “{}” in {name}", self.title()), super::href(name));
        change.put(Kind::Transfer, name, spec, self.transfer.revision);
        Ok(change)
    }

    /// Returns the change that writes `step`.
    fn save(&self, step: Value) -> Result<Change> {
        if self.exists {
            self.change("Change", |steps| steps[self.index] = step)
        } else {
            self.change("Add", |steps| steps.insert(self.index, step))
        }
    }
}

#[derive(Template)]
#[template(path = "transfers/step.html")]
struct StepPage<'a> {
    ctx: &'a Context,
    target: &'a Target,
    /// The query or form that names the step.
    fields: &'a Fields,
    draft: String,
    /// The HTML of the generated controls.
    controls: String,
    their_keys: Vec<Object>,
    our_keys: Vec<Object>,
}

impl<'a> StepPage<'a> {
    fn new(ctx: &'a Context, target: &'a Target, fields: &'a Fields) -> Self {
        Self {
            ctx,
            target,
            fields,
            draft: String::new(),
            controls: String::new(),
            their_keys: Vec::new(),
            our_keys: Vec::new(),
        }
    }

    fn add_controls(&mut self, draft: &Value, error: Option<Error>) -> Result<()> {
        let ctx = self.ctx;
        let mut builder = Builder {
            action: ctx.uri.path(),
            exists: self.target.exists,
            kind: Kind::Transfer,
            ctx,
            error,
        };
        for tab in builder.build(&self.target.schema()?, draft) {
            self.controls += &tab.content.render().map_err(Error::internal)?;
        }
        self.draft = draft.to_string();
        Ok(())
    }

    /// Offers the keys that are neither revoked nor of another tenant.
    fn add_keys(&mut self, keys: Vec<Object>) {
        for key in keys {
            let tenant = &key.spec[field!(PgpKey, tenant)];
            let is_foreign = !tenant.is_null() && *tenant != self.target.transfer.spec[field!(Transfer, tenant)];
            if is_foreign || key.spec.flag(field!(PgpKey, revoked)) {
                continue;
            }
            if key.spec.flag("private_key_set") {
                self.our_keys.push(key);
            } else {
                self.their_keys.push(key);
            }
        }
    }
}

async fn edited(ctx: &Context, name: &str) -> Result<Object> {
    if !ctx.rights.may_write(Kind::Transfer) {
        return Err(Error::new(StatusCode::FORBIDDEN, "only an owner can change a transfer"));
    }
    ctx.object(Kind::Transfer, name).await
}

/// Shows the types of steps, or the form of one step.
pub async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let target = Target::new(edited(&ctx, &name).await?, &ctx.query)?;
    let mut page = StepPage::new(&ctx, &target, &ctx.query);
    if target.is_new_encryption() {
        page.add_keys(ctx.objects(Kind::PgpKey, MAX_KEYS).await?);
    } else if target.exists || ctx.query.has("type") {
        let schema = target.schema()?;
        let mut draft = target.step.clone();
        // A required list starts with one empty entry.
        for name in schema.items("required").iter().filter_map(Value::as_str) {
            if draft[name].is_null() && schema["properties"][name]["type"] == "array" {
                draft[name] = json!([""]);
            }
        }
        page.add_controls(&draft, None)?;
    }
    render(&page)
}

/// Reviews the change to a step, and saves it once it is confirmed.
pub async fn submit(ctx: Context, Path(name): Path<String>) -> Result {
    let transfer = edited(&ctx, &name).await?;
    let revision: u64 = ctx
        .form
        .get("revision")
        .parse()
        .map_err(|_| Error::invalid_filter("revision"))?;
    if revision != transfer.revision {
        // The indexes may name other steps by now. The failed precondition shows who has changed what.
        let mut change = Change::new(format!("Change the transfer {name}"), super::href(&name));
        change.put(Kind::Transfer, &name, transfer.spec, revision);
        return review::respond(&ctx, &change).await;
    }
    let target = Target::new(transfer, &ctx.form)?;
    let index = target.index;
    let change = match ctx.form.get("operation") {
        "remove" if target.exists => target.change("Remove", |steps| drop(steps.remove(index)))?,
        "earlier" if target.exists && index > 0 => target.change("Move", |steps| steps.swap(index - 1, index))?,
        "" if target.is_new_encryption() => return add_encryption(&ctx, &target).await,
        "" => return submit_generated(&ctx, &target).await,
        _ => return Err(Error::not_found()),
    };
    review::respond(&ctx, &change).await
}

/// Reviews a generated form, or draws it again if it has an error or the query asks for other controls.
async fn submit_generated(ctx: &Context, target: &Target) -> Result {
    let schema = target.schema()?;
    let draft: Value = serde_json::from_str(ctx.form.get("draft")).map_err(Error::invalid)?;
    let submission: Submission = ctx.form.0.iter().chain(&ctx.query.0).cloned().collect();
    let mut objection = None;
    if ctx.query.0.is_empty() {
        let change = target.save(submission.to_spec(&schema, &draft))?;
        let mut error = match review::respond(ctx, &change).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let field = error.field();
        let Some(within) = field.strip_prefix(&format!("spec.{}.{}.", target.list, target.index)) else {
            return Err(error);
        };
        error.members.field = Some(format!("spec.{within}"));
        objection = Some(error);
    }
    let mut page = StepPage::new(ctx, target, &ctx.form);
    page.add_controls(&submission.apply(&schema, &draft), objection)?;
    Ok(([("argosy-replace", "#resource")], render(&page)?).into_response())
}

/// Adds the step that encrypts, together with the partner's key if that is new.
async fn add_encryption(ctx: &Context, target: &Target) -> Result {
    let form = &ctx.form;
    let recipient = match form.optional("recipient") {
        Some(name) => name,
        None if form.has("public_key") => unused_key_name(ctx, &target.transfer).await?,
        None => return Err(Error::invalid("choose the file with the partner’s public key")),
    };
    let step = json!({ "type": ENCRYPT, "recipients": [recipient], "sign_with": form.optional("sign_with") });
    let mut change = target.save(step)?;
    if !form.has("recipient") {
        let transfer = &target.transfer.spec;
        let key = json!({
            "public_key": form.get("public_key"),
            "partner": transfer[field!(Transfer, partner)],
            "tenant": transfer[field!(Transfer, tenant)],
        });
        change.put(Kind::PgpKey, &recipient, key, 0);
    }
    let response = review::respond(ctx, &change).await;
    response.or_else(|error| review::reject(error, &[("spec.public_key", "public_key")]))
}

/// Names a key after the transfer's partner, or else after the transfer. Either name has the prefix of the tenant.
async fn unused_key_name(ctx: &Context, transfer: &Object) -> Result<String> {
    let partner = transfer.spec[field!(Transfer, partner)].as_str();
    let stem = partner.unwrap_or(transfer.name.as_str());
    let mut name = stem.to_owned();
    for number in 2..MAX_KEYS {
        match ctx.object(Kind::PgpKey, &name).await {
            Ok(_) => name = format!("{stem}-{number}"),
            Err(error) if error.status == StatusCode::NOT_FOUND => break,
            Err(error) => return Err(error),
        }
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_type_of_step_is_offered() {
        let schema = form_schema(Kind::Transfer, &json!({}));
        let types = alternatives(schema.at("properties.steps.items"));
        assert_eq!(
            BTreeSet::from_iter(types.into_iter().map(|(name, _)| name)),
            BTreeSet::from(TYPES.map(|(name, ..)| name))
        );
    }
}
