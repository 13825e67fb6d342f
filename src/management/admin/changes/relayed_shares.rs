//! Refuses to reach an SMB share through a gateway without encryption. Other protocols are encrypted unless their
//! settings say otherwise, but SMB by default accepts a server that cannot encrypt.

use argosy_api::Problem;
use argosy_model::catalog::{Kind, ObjectKey, Spec, Storage, StorageBackend, Transaction, View};
use argosy_util::error::Message;

/// Checks the storages that `transaction` puts. One that a gateway can already read can still be edited.
pub(super) fn check(view: &View, transaction: &Transaction) -> Result<(), Problem> {
    for (name, spec) in &transaction.puts {
        if let Spec::Storage(storage) = spec
            && is_exposed(storage)
            && !view.storages.get(name).is_some_and(|old| is_exposed(&old.spec))
        {
            let reason = Message::hinted(
                "must be true for a share behind a gateway, which could otherwise read the files",
                "set it, and enable SMB 3 encryption on the server",
            );
            let problem = Problem::invalid("spec.require_encryption", reason);
            return Err(problem.with_object(ObjectKey::new(Kind::Storage, name)));
        }
    }
    Ok(())
}

fn is_exposed(storage: &Storage) -> bool {
    matches!(&storage.backend, StorageBackend::Smb(smb) if !smb.require_encryption && !smb.remote.gateways.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::TestNode;

    #[tokio::test]
    async fn share_behind_a_gateway_must_require_encryption() {
        let node = TestNode::new();
        node.put("gateways/dmz", json!({ "address": "gateway.example:7500" }))
            .await;
        let mut share = json!({ "type": "smb", "host": "files01", "share": "s", "username": "us", "password": "p" });
        node.put("storages/share", share.clone()).await;

        share["gateways"] = json!(["dmz"]);
        let body = json!({ "spec": share }).to_string();
        let refusal = node.request("PUT", "/api/v1/storages/share", &[], &body).await;
        assert!(refusal.text.contains("spec.require_encryption"), "{}", refusal.text);

        share["require_encryption"] = json!(true);
        node.put("storages/share", share).await;
    }
}
