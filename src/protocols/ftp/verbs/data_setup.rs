//! PASV, EPSV, PORT and EPRT (RFC 959, RFC 2428). These handlers select the data connection mode but open no sockets.

use std::net::SocketAddr;

use crate::state::{Action, DataChannelMode, PassiveReplyFormat, SessionState};
use crate::wire::Reply;
use crate::wire::address::AddressFamily;
use crate::wire::command::EpsvArgument;

/// The lowest port allowed in PORT and EPRT. Lower ports belong to well-known services.
const MIN_ACTIVE_PORT: u16 = 1024;

impl SessionState {
    pub(crate) fn pasv(&mut self) -> Action {
        if AddressFamily::from_ip(self.policy.peer) == AddressFamily::V6 {
            return Action::Reply(Reply::new(425, "PASV does not support IPv6; use EPSV."));
        }
        self.data_mode = DataChannelMode::None;
        Action::OpenPassive(PassiveReplyFormat::Plain)
    }

    pub(crate) fn epsv(&mut self, argument: EpsvArgument) -> Action {
        if !self.policy.allow_epsv {
            return Action::Reply(Reply::new(502, "EPSV is disabled; use PASV."));
        }
        let control_family = AddressFamily::from_ip(self.policy.peer);
        match argument {
            EpsvArgument::All => {
                self.epsv_only = true;
                Action::Reply(Reply::new(200, "EPSV ALL accepted."))
            }
            EpsvArgument::UnsupportedFamily => Action::Reply(self.unsupported_family_reply()),
            EpsvArgument::Family(family) if family != control_family => Action::Reply(self.unsupported_family_reply()),
            EpsvArgument::Any | EpsvArgument::Family(_) => {
                self.data_mode = DataChannelMode::None;
                Action::OpenPassive(PassiveReplyFormat::Extended)
            }
        }
    }

    /// Handles PORT and EPRT. Accepts only the client's own address and an unprivileged port, to prevent bounce attacks
    /// (RFC 2577).
    pub(crate) fn port(&mut self, address: SocketAddr) -> Reply {
        if !self.policy.allow_active {
            return Reply::new(502, "Active mode is disabled; use PASV or EPSV.");
        }
        if address.ip().to_canonical() != self.policy.peer.to_canonical() {
            return Reply::new(501, "Address must match the client address of the control connection.");
        }
        if address.port() < MIN_ACTIVE_PORT {
            // The reply code suggested by RFC 2577, section 3.
            return Reply::new(504, format!("Port must be {MIN_ACTIVE_PORT} or higher."));
        }
        self.data_mode = DataChannelMode::Active(address);
        Reply::new(200, "Command successful.")
    }
}
