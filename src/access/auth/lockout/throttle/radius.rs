//! The limits on attempts that a RADIUS server decides, for which it may wait for its user or send a text message.
//!
//! Such attempts run concurrently. Guesses still gain nothing, because callers check for a lockout again when they have the
//! answer.

use std::net::IpAddr;

use parking_lot::Mutex;

use super::Throttle;
use crate::bounded_map::BoundedMap;
use crate::limits::{
    FREE_CHALLENGES, MAX_CHALLENGED_USERS, MAX_PUSHES_PER_ADDRESS, MAX_PUSHES_PER_USER, PUSH_SLOT_TIME,
};
use crate::lockout::backoff::FailureKey;
use crate::lockout::slots::{AttemptSlot, AttemptSlots};

pub(super) struct RadiusLimits {
    logins_by_address: AttemptSlots,
    logins_by_user: AttemptSlots,
    /// Separate, so that only a client with the other credentials can occupy a user's slots.
    second_factors: AttemptSlots,
    /// The number of challenges since each user's last complete login on this node.
    challenges: Mutex<BoundedMap<String, u32>>,
}

impl Default for RadiusLimits {
    fn default() -> Self {
        Self {
            logins_by_address: AttemptSlots::for_pushes(MAX_PUSHES_PER_ADDRESS),
            logins_by_user: AttemptSlots::for_pushes(MAX_PUSHES_PER_USER),
            second_factors: AttemptSlots::for_pushes(MAX_PUSHES_PER_USER),
            challenges: Mutex::new(BoundedMap::new(MAX_CHALLENGED_USERS)),
        }
    }
}

impl Throttle {
    /// Waits for the slots of a password. No attempt has a user's slot while it waits behind those of its own address.
    pub(super) async fn reserve_radius_slot(&self, username: &str, client_ip: IpAddr) -> Option<AttemptSlot> {
        let slot = self
            .radius
            .logins_by_address
            .reserve(vec![FailureKey::address(client_ip)])
            .await?;
        let turn = self.external_slots.reserve(self.slot_keys(username, client_ip)).await?;
        let slot = slot.and_briefly(turn, PUSH_SLOT_TIME);
        Some(
            slot.and(
                self.radius
                    .logins_by_user
                    .reserve(vec![FailureKey::account(username)])
                    .await?,
            ),
        )
    }

    /// Waits for the slot of a second factor.
    pub(crate) async fn reserve_second_factor_slot(&self, username: &str) -> Option<AttemptSlot> {
        self.radius
            .second_factors
            .reserve(vec![FailureKey::account(username)])
            .await
    }

    /// Counts a challenge as a failed login if the user has had several without completing a login. A server may answer a
    /// wrong code with another challenge, and may send a text message for each.
    pub(crate) async fn record_challenge(&self, username: &str, client_ip: IpAddr) {
        let count = {
            let mut challenges = self.radius.challenges.lock();
            let count = challenges.remove(&username.to_owned()).unwrap_or(0).saturating_add(1);
            challenges.insert(username.to_owned(), count);
            count
        };
        if count > FREE_CHALLENGES {
            self.record_failure(username, client_ip).await;
        }
    }

    /// Notes that a RADIUS server has accepted the user.
    pub(crate) fn forget_challenges(&self, username: &str) {
        self.radius.challenges.lock().remove(&username.to_owned());
    }
}
