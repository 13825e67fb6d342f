//! The `gateway` resource.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::limits::{MAX_NETWORKS, MAX_OVERRIDES};
use crate::catalog::{
    AllowList, FieldError, KindMetadata, Network, PassiveAddress, Resource, Secret, Spec, split_host_port,
};
use crate::clock::UnixMillis;
use crate::ids::Name;

const MAX_WEIGHT: u32 = 1_000;

/// A relay in the DMZ that holds no files and no keys of the cluster. Every node connects to it, and it balances clients
/// over the nodes.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["address"]))]
pub struct Gateway {
    /// Disabling a gateway closes all connections through it.
    #[default(true)]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The host and port at which the nodes reach the gateway, such as 10.0.9.5:7500.
    #[schemars(length(max = 300))]
    pub address: String,
    /// The gateway's address on which clients connect, and from which transfers leave. 0.0.0.0 means all of its IPv4
    /// addresses, and :: also those of IPv6.
    #[default(Ipv4Addr::UNSPECIFIED.into())]
    pub service_address: IpAddr,
    /// The address to announce for passive FTP data connections: an IPv4 address, a host name, or `connection` for the
    /// address that the client connected to. Set it if a firewall translates the gateway's address.
    pub passive_address: PassiveAddress,
    /// The networks in which the gateway may report clients. `any`, 0.0.0.0/0 and ::/0 cover only public addresses; a
    /// private network needs its own entry.
    #[schemars(length(max = MAX_NETWORKS))]
    pub client_networks: AllowList<Network>,
    /// The share of new connections that each node gets, by node name, from 0 to 1000. The default is 1. A node with 0
    /// gets clients only when no other is ready.
    #[schemars(extend("maxProperties" = MAX_OVERRIDES))]
    pub weights: BTreeMap<String, u32>,
    /// `None` after a rollback has restored a deleted gateway.
    #[schemars(skip)]
    pub keys: Option<GatewayKeys>,
}

/// The Ed25519 keys with which the nodes and one gateway authenticate each other. A new token replaces all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayKeys {
    /// The private key that the nodes present to this gateway, and to nothing else.
    pub node_key: Secret,
    /// The public half of the key in the token.
    #[serde(with = "hex")]
    pub token_key: [u8; 32],
    /// A gateway cannot be enrolled after this time.
    pub token_expires_at: UnixMillis,
    /// The gateway's public key, once it is enrolled.
    pub gateway_key: Option<[u8; 32]>,
    /// Whether the gateway was enrolled with an earlier token.
    pub was_enrolled: bool,
}

impl Resource for Gateway {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("STATE", "status.state"),
            ("ADDRESS", "spec.address"),
            ("SERVICE ADDRESS", "spec.service_address"),
            ("SERVICES", "status.services"),
            ("CONNECTIONS", "status.connections"),
        ],
        example: "\
Prints a one-time token, which is valid for 7 days.

Example, in which the second command runs on the gateway and reads the token:
  argosy gateway create dmz-1 --address 10.0.9.5:7500
  argosy gateway serve --listen 10.0.9.5:7500 --token-stdin
  argosy service set sftp --gateway dmz-1 --wait",
        ..KindMetadata::new("gateway", "gateways", "Manage and run the gateways in the DMZ")
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        if self.endpoint().is_none() {
            let reason = "must be a host and a port, such as 10.0.9.5:7500 or [2001:db8::5]:7500";
            return Err(FieldError::new("address", reason));
        }
        for (node, weight) in &self.weights {
            if let Err(error) = Name::parse(node) {
                return Err(FieldError::new("weights", format!("has an invalid node name: {error}")));
            } else if *weight > MAX_WEIGHT {
                let reason = format!("must be from 0 to {MAX_WEIGHT}");
                return Err(FieldError::new(format_args!("weights.{node}"), reason));
            }
        }
        Ok(())
    }

    fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
        self.enabled = current.is_some_and(|current| current.enabled);
        self.keys = current.and_then(|current| current.keys.clone());
        vec!["enabled", "enrollment"]
    }
}

impl Gateway {
    /// Returns the host of `address`, without brackets, and its port.
    pub fn endpoint(&self) -> Option<(&str, u16)> {
        let (host, port) = split_host_port(&self.address)?;
        Some((host, port?))
    }

    /// Returns the gateway's public key, once it is enrolled.
    pub fn key(&self) -> Option<[u8; 32]> {
        self.keys.as_ref()?.gateway_key
    }

    /// Returns whether the gateway has ever been enrolled, so that its absence is an outage.
    pub fn is_in_service(&self) -> bool {
        self.keys
            .as_ref()
            .is_some_and(|keys| keys.gateway_key.is_some() || keys.was_enrolled)
    }
}

impl Spec {
    /// Returns the gateways that a service, storage or partner uses. They may have been deleted.
    pub fn gateways(&self) -> &[Name] {
        match self {
            Self::Service(service) => &service.gateways,
            Self::Partner(partner) => partner.as2.as_ref().map_or(&[], |as2| &as2.gateways),
            Self::Storage(storage) => storage.remote().map_or(&[], |remote| &remote.gateways),
            _ => &[],
        }
    }
}
