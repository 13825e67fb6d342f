//! Separates the client addresses that a node has seen from those that a gateway has reported.
//!
//! A compromised gateway can report any address. So whatever is counted or remembered by address exists once for each
//! [`Ingress`], including its capacity.

use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize};

/// How a client has reached the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ingress {
    /// On a port of the node, possibly through a trusted load balancer.
    #[default]
    Direct,
    /// Through a gateway.
    Gateway,
}

/// One value for each [`Ingress`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PerIngress<T> {
    /// The value for direct clients.
    pub direct: T,
    /// The value for the clients of all gateways.
    pub gateway: T,
}

impl<T> PerIngress<T> {
    /// Creates both values with `create`.
    pub fn from_fn(create: impl Fn(Ingress) -> T) -> Self {
        Self {
            direct: create(Ingress::Direct),
            gateway: create(Ingress::Gateway),
        }
    }
}

impl<T> Index<Ingress> for PerIngress<T> {
    type Output = T;

    fn index(&self, ingress: Ingress) -> &T {
        match ingress {
            Ingress::Direct => &self.direct,
            Ingress::Gateway => &self.gateway,
        }
    }
}

impl<T> IndexMut<Ingress> for PerIngress<T> {
    fn index_mut(&mut self, ingress: Ingress) -> &mut T {
        match ingress {
            Ingress::Direct => &mut self.direct,
            Ingress::Gateway => &mut self.gateway,
        }
    }
}
