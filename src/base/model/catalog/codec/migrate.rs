//! Converts what earlier releases stored to the current form, as it is read. The stored bytes stay as they are, because the
//! state hash covers them.
//!
//! All of these forms are from commit f36a766d, which preceded 0.1.0 under the same version number.

use std::borrow::Cow;

use argosy_state_machine::CodecError;
use serde_json::{Map, Value, json};

use super::{decode, encode};
use crate::catalog::Kind;
use crate::catalog::tables::Row;
use crate::catalog::tables::removals::Removal;
use crate::catalog::tables::shares::Share;

/// Converts a stored spec.
pub(super) fn spec(kind: Kind, spec: &mut Value) {
    // Approval was required for a list of kinds. Requiring it for all changes lifts no restriction.
    if kind == Kind::Settings
        && let Some(approval) = spec.get_mut("approval").filter(|approval| approval.is_object())
    {
        let is_required = approval["kinds"].as_array().is_some_and(|kinds| !kinds.is_empty());
        *approval = is_required.into();
    }
}

/// Converts a stored row of the table that has this prefix.
pub(crate) fn row<'a>(prefix: &'static str, row: &'a [u8]) -> Result<Cow<'a, [u8]>, CodecError> {
    let convert = match prefix {
        Share::PREFIX => share,
        Removal::PREFIX => removal,
        _ => return Ok(row.into()),
    };
    let mut fields = decode(prefix, row)?;
    convert(&mut fields);
    Ok(encode(&fields).into())
}

/// Returns whether a row belongs to a table that is no longer read.
///
/// Such rows listed the folders that a partner had once used. A partner now has the folders that an administrator gives it.
pub(crate) fn is_retired(key: &[u8]) -> bool {
    key.starts_with(b"former-folders/")
}

/// A link had one file, and named recipients only if it was restricted to them.
fn share(fields: &mut Map<String, Value>) {
    if let Some(recipients) = fields.remove("restricted_to") {
        fields.insert("recipients".to_owned(), recipients);
        fields.insert("restricted".to_owned(), true.into());
    }

    let path = fields.get("path").cloned();
    let download = fields.get_mut("target").and_then(|target| target.get_mut("download"));
    if let Some(version) = download.filter(|download| download.is_object()) {
        *version = json!([{ "path": path, "version": version.take() }]);
    }
}

/// Only the files of partners were removed, and each folder had the reason why it counted as the partner's.
fn removal(fields: &mut Map<String, Value>) {
    let Some(partner) = fields.remove("partner") else {
        return;
    };
    fields.insert("owner".to_owned(), json!({ "kind": Kind::Partner, "name": partner }));

    let folders = fields.get_mut("folders").and_then(Value::as_array_mut);
    for removed in folders.into_iter().flatten() {
        if let Some(location) = removed.pointer_mut("/folder/location").map(Value::take) {
            removed["folder"] = location;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::codec::{EncodedCommand, decode_spec};
    use crate::catalog::tables::operational::OperationalState;
    use crate::catalog::{Settings, Spec};

    fn stored<R: Row>(key: &str, row: &Value) -> R {
        let (_, row) = R::decode(key.as_bytes(), &encode(row)).unwrap().unwrap();
        row
    }

    #[test]
    fn approval_of_some_kinds_becomes_approval_of_all() {
        for (stored, approval) in [
            (r#"{"approval":{"kinds":["partner","account"]}}"#, true),
            (r#"{"approval":{"kinds":[]}}"#, false),
            (r#"{"approval":{}}"#, false),
            (r#"{"approval":true}"#, true),
            ("{}", false),
        ] {
            let expected = Settings {
                approval,
                ..Settings::default()
            };
            let spec = decode_spec(Kind::Settings, stored.as_bytes()).unwrap();
            assert_eq!(spec, Spec::from(expected), "{stored}");
        }
    }

    #[test]
    fn link_keeps_its_file_and_its_restriction() {
        let time = "2027-01-01T00:00:00Z";
        let row = json!({
            "id": "0707070707070707", "token_hash": "07".repeat(32), "account": "alice",
            "restricted_to": ["bob@example.org"], "path": "/may.pdf",
            "location": { "storage": "files", "path": "/alice/may.pdf" },
            "target": { "download": { "tag": 1, "size": 2, "modified": time } },
            "password": null, "created_at": time, "expires_at": time, "max_uses": null, "uses": 0,
        });
        let share: Share = stored("share/0707070707070707", &row);

        assert!(share.restricted);
        assert_eq!(share.recipients, ["bob@example.org"]);
        let [file] = share.target.files() else {
            panic!("{share:?}");
        };
        assert_eq!(file.path, share.path);
        assert_eq!(file.version.size, 2);
        assert_eq!(stored::<Share>("share/0707070707070707", &json!(share)), share);
    }

    #[test]
    fn removal_keeps_its_partner_and_its_folders() {
        let location = json!({ "storage": "files", "path": "/partners/acme" });
        let row = json!({
            "id": "7-00000000000000ff", "partner": "acme", "tenant": null, "revision": 9,
            "deleted_at": "2027-01-01T00:00:00Z", "state": "kept", "shared": [], "archives": [], "accounts": [],
            "folders": [{ "folder": { "location": location, "ownership": "named" }, "base": "/" }],
        });
        let removal: Removal = stored("removal/7-00000000000000ff", &row);

        assert_eq!(json!(removal.owner), json!({ "kind": "partner", "name": "acme" }));
        assert_eq!(json!(Vec::from_iter(removal.locations())), json!([location]));
        assert_eq!(
            stored::<Removal>("removal/7-00000000000000ff", &json!(removal)),
            removal
        );
    }

    #[test]
    fn former_folders_do_not_stop_a_node() {
        let mut state = OperationalState::default();
        assert!(state.restore(b"former-folders/acme", &encode(&json!([]))).unwrap());
    }

    #[test]
    fn logged_request_for_the_files_of_a_partner_is_read() {
        let transaction = json!({ "partner_files": [{ "purge": "7-00000000000000ff" }] });
        let command =
            json!({ "actor": { "root": { "node": "n" } }, "at": "2027-01-01T00:00:00Z", "transaction": transaction });
        let command = EncodedCommand::from_bytes(&encode(&json!({ "command": command }))).unwrap();
        assert_eq!(command.transaction.file_requests.len(), 1);
    }
}
