//! The keys that belong to the cluster rather than to one node, as a backup stores them.

use serde::{Deserialize, Serialize};

use super::{CertificateAuthority, ClusterId, Identity, KeyStore, NodeKey, SealingKey, SecretsV1, sign_csr};
use crate::{InitOptions, NodeError, NodeId};

/// Everything that is needed to create a node of an existing cluster without contacting it.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClusterKeys {
    cluster: ClusterId,
    ca_certificate: Vec<u8>,
    /// The content of a key file, without the node's own key.
    secrets: SecretsV1,
}

impl ClusterKeys {
    /// Collects the keys from a node. Returns `None` if it has not received the CA key yet.
    pub(crate) fn of(identity: &Identity, key_store: &KeyStore) -> Option<Self> {
        let secrets = key_store.secrets();
        let rotated = secrets.certificates.as_ref().map(|(_, ca)| ca.clone());
        secrets.ca_key.is_some().then(|| Self {
            cluster: identity.cluster,
            ca_certificate: rotated.unwrap_or_else(|| identity.ca_certificate.to_vec()),
            secrets: secrets.with_node_key(&[]),
        })
    }

    /// Returns the data keys.
    pub(crate) fn ring(&self) -> super::KeyRing {
        self.secrets.ring()
    }

    /// Writes the identity and key file of a new node with the ID `node`.
    pub(crate) fn create_node(&self, options: &InitOptions, node: NodeId) -> Result<(), NodeError> {
        let ca_key = self.secrets.ca_key.as_deref().unwrap_or_default();
        let ca = CertificateAuthority::restore(self.ca_certificate.clone().into(), ca_key)?;
        let key = NodeKey::generate()?;
        let identity = Identity {
            cluster: self.cluster,
            node,
            name: options.name.clone(),
            peer_address: options.peer_address.clone(),
            peers: Vec::new(),
            certificate: sign_csr(&ca, self.cluster, node, &key.create_csr()?)?,
            ca_certificate: ca.certificate().clone(),
        };
        let secrets = self.secrets.clone().with_node_key(&key.to_pkcs8());
        let seal = options.passphrase.as_ref().map(SealingKey::new).transpose()?;
        identity.create(&options.dir, &secrets, seal.as_ref(), None)
    }
}
