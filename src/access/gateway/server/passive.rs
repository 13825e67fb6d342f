//! Passive FTP ports. Each data connection goes to the node that has reserved the port for its client's address.
//!
//! Sessions share a port if no connection could match two of them, so one client cannot use up the range for others.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_net::PermitLimits;
use argosy_net::gateway::PassiveRequest;
use argosy_util::crypto::random;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::nodes::{Candidates, LinkId};
use super::slots::Slots;
use super::{Server, relay};
use crate::limits::{MAX_PASSIVE_OFFERS, MAX_PASSIVE_OFFERS_PER_ADDRESS, PASSIVE_IDLE_TIMEOUT};

/// The open passive ports, with their reservations.
#[derive(Default)]
pub(super) struct PassivePorts(Mutex<HashMap<SocketAddr, Vec<Reservation>>>);

#[derive(Clone, Copy)]
struct Reservation {
    link: LinkId,
    id: u64,
    /// See [`PassiveRequest::clients`].
    clients: Option<IpNet>,
}

impl Reservation {
    /// A reservation for one network needs no limits, because its first connection uses it up.
    fn offer_limits(&self) -> PermitLimits {
        match self.clients {
            Some(_) => PermitLimits {
                total: u32::MAX,
                per_address: u32::MAX,
            },
            None => PermitLimits {
                total: MAX_PASSIVE_OFFERS,
                per_address: MAX_PASSIVE_OFFERS_PER_ADDRESS,
            },
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let both = self.clients.zip(other.clients);
        both.is_none_or(|(own, other)| own.contains(&other) || other.contains(&own))
    }
}

impl PassivePorts {
    pub(super) fn release(&self, link: LinkId, id: u64, address: SocketAddr) {
        if let Some(reservations) = self.0.lock().get_mut(&address) {
            reservations.retain(|reservation| (reservation.link, reservation.id) != (link, id));
        }
    }

    pub(super) fn release_all(&self, link: LinkId) {
        for reservations in self.0.lock().values_mut() {
            reservations.retain(|reservation| reservation.link != link);
        }
    }

    /// Returns the reservation for a connection from `client`, and uses it up unless it accepts several.
    fn take(&self, address: SocketAddr, client: IpAddr) -> Option<Reservation> {
        let mut ports = self.0.lock();
        let reservations = ports.get_mut(&address)?;
        let expects = |reservation: &Reservation| reservation.clients.is_none_or(|clients| clients.contains(&client));
        let index = reservations.iter().position(expects)?;
        Some(match reservations[index].clients {
            Some(_) => reservations.swap_remove(index),
            None => reservations[index],
        })
    }
}

impl Server {
    /// Reserves a port, searching from a random one.
    pub(super) fn reserve_passive_port(
        self: &Arc<Self>,
        link: LinkId,
        id: u64,
        request: &PassiveRequest,
    ) -> io::Result<SocketAddr> {
        let clients = request.clients;
        let range = request.ports.0..=request.ports.1;
        let reservation = Reservation { link, id, clients };

        let start = usize::from(u16::from_ne_bytes(random().map_err(io::Error::other)?)) % range.len().max(1);
        let mut failure = io::Error::new(io::ErrorKind::AddrInUse, "all passive ports are in use");

        let mut ports = self.passive_ports.0.lock();
        for port in range.clone().cycle().skip(start).take(range.len()) {
            let address = SocketAddr::new(request.address, port);
            if !ports.contains_key(&address) {
                match argosy_net::bind(address) {
                    Ok(listener) => drop(tokio::spawn(self.clone().accept_data(listener, address))),
                    Err(error) => {
                        failure = error;
                        continue;
                    }
                }
            }

            let reservations = ports.entry(address).or_default();
            if !reservations.iter().any(|other| other.overlaps(&reservation)) {
                reservations.push(reservation);
                return Ok(address);
            }
        }

        Err(failure)
    }

    /// Accepts connections until the port is idle and has no reservation.
    async fn accept_data(self: Arc<Self>, listener: TcpListener, address: SocketAddr) {
        let offers = Arc::new(Slots::default());
        loop {
            let Ok((socket, client)) = timeout(PASSIVE_IDLE_TIMEOUT, self.accept(&listener)).await else {
                let mut ports = self.passive_ports.0.lock();
                if ports.get(&address).is_some_and(|reservations| !reservations.is_empty()) {
                    continue;
                }
                ports.remove(&address);
                // Closed under the lock, so that the next reservation can bind the port.
                return drop(listener);
            };

            let _ = socket.set_zero_linger();
            if self.ports.refusal(client.ip()).is_none()
                && let Some(reservation) = self.passive_ports.take(address, client.ip())
                && let Ok(slot) = offers.take(client.ip(), reservation.offer_limits())
            {
                let this = self.clone();
                tokio::spawn(async move {
                    let node = Candidates::Reserved(reservation.link, reservation.id);
                    let tunnel = tokio::select! {
                        tunnel = this.nodes.offer(node, client, address) => tunnel,
                        () = slot.evicted() => None,
                    };
                    drop(slot);
                    if let Some(tunnel) = tunnel {
                        relay::run(socket, tunnel, &this.data_slots, None, &this.metrics).await;
                    }
                });
            }
        }
    }
}
