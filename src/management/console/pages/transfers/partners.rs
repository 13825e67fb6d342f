//! The part of the guided form that delivers to partners by a key or by their group, and its test with a sample file.

use argosy_api::field;
use argosy_api::transfers::{KeyMatch, KeySample, TestPartnerKey};
use argosy_model::catalog::{PartnerKey, Transfer, TransferDestination, TransferSource};

use crate::html::ValueExt;
use crate::prelude::*;

/// The choice of `direction`.
pub const DIRECTION: &str = "partners";

/// Returns the values of the inputs for `destination`, or `None` if it is neither kind.
pub fn values(spec: &Value, destination: &Value) -> Option<Vec<(&'static str, String)>> {
    let key = &destination[field!(TransferDestination, partner_key)];
    let group = destination.text(field!(TransferDestination, partner_group));
    let name = key.text(field!(PartnerKey, name));
    let chosen_by = match (key.is_object(), name.is_empty()) {
        (true, false) => "name",
        (true, true) => "content",
        (false, _) if group.is_empty() => return None,
        (false, _) => "group",
    };

    Some(vec![
        ("chosen_by", chosen_by.to_owned()),
        ("partner_group", group),
        ("regex", spec.text("source.regex")),
        ("key_name", name),
        ("key_edi", key.flag(field!(PartnerKey, edi)).to_string()),
        ("key_xml", key.text(field!(PartnerKey, xml))),
        ("key_json", key.text(field!(PartnerKey, json))),
    ])
}

fn key(form: &Fields) -> PartnerKey {
    if form.is("chosen_by", "name") {
        return PartnerKey {
            name: form.trimmed("key_name"),
            ..PartnerKey::default()
        };
    }

    PartnerKey {
        name: None,
        edi: form.has("key_edi"),
        xml: form.trimmed("key_xml"),
        json: form.trimmed("key_json"),
    }
}

/// Makes the first destination of `spec` the partners of the form, or no partners if it has another direction.
pub fn apply(spec: &mut Value, form: &Fields) {
    let is_chosen = form.is("direction", DIRECTION);
    let is_group = form.is("chosen_by", "group");
    if is_chosen && form.is("chosen_by", "name") {
        spec[field!(Transfer, source)][field!(TransferSource, regex)] = form.trimmed("regex").into();
    }

    let destination = &mut spec[field!(Transfer, destinations)][0];
    destination[field!(TransferDestination, partner_key)] = json!((is_chosen && !is_group).then(|| key(form)));
    destination[field!(TransferDestination, partner_group)] =
        json!((is_chosen && is_group).then(|| form.trimmed("partner_group")));
    if is_chosen {
        destination[field!(TransferDestination, storage)] = Value::Null;
        destination[field!(TransferDestination, path)] = "/".into();
    }
}

#[derive(Template)]
#[template(path = "transfers/sample.html")]
struct SampleResult {
    found: Result<KeyMatch>,
}

/// Says where the sample file of the form would go.
pub async fn test_sample(ctx: Context) -> Result {
    let form = &ctx.form;
    let sample = KeySample {
        key: key(form),
        regex: if form.is("chosen_by", "name") {
            form.trimmed("regex")
        } else {
            None
        },
        tenant: form.trimmed("tenant").map(|name| name.parse()).transpose()?,
        name: form.get("sample_name").trim().to_owned(),
        content: form.get("sample").to_owned(),
    };

    let found = ctx.call(TestPartnerKey { sample }).await;
    render(&SampleResult { found })
}
