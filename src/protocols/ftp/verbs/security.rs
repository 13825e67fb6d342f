//! Security commands: AUTH, PBSZ, PROT and CCC (RFC 2228, RFC 4217).

use crate::state::{Action, DataChannelMode, LoginState, SessionState, TlsMode};
use crate::wire::Reply;
use crate::wire::command::{AuthMechanism, ProtectionLevel};

impl SessionState {
    pub(crate) fn auth(&mut self, mechanism: AuthMechanism) -> Action {
        let reject = |code, text| Action::Reply(Reply::new(code, text));
        if mechanism == AuthMechanism::Other {
            return reject(504, "Only AUTH TLS is supported.");
        }
        if self.policy.tls == TlsMode::Disabled {
            return reject(502, "TLS is not enabled on this service.");
        }
        if self.secure {
            return reject(503, "TLS is already active.");
        }
        if self.login == LoginState::LoggedIn {
            return reject(503, "AUTH is not allowed after login.");
        }
        Action::StartTls(mechanism == AuthMechanism::TlsP)
    }

    pub(crate) fn pbsz(&mut self, size: u32) -> Reply {
        if !self.secure {
            return Reply::new(503, "Use AUTH TLS first.");
        }
        self.pbsz_received = true;
        match size {
            0 => Reply::new(200, "PBSZ=0"),
            _ => Reply::new(200, "PBSZ=0 (TLS needs no protection buffer)."),
        }
    }

    pub(crate) fn prot(&mut self, level: ProtectionLevel) -> Reply {
        if !self.secure {
            return Reply::new(503, "Use AUTH TLS first.");
        }
        if !self.pbsz_received && self.policy.tls == TlsMode::Explicit {
            return Reply::new(503, "Use PBSZ first.");
        }

        match level {
            ProtectionLevel::Private => {
                self.private = true;
                Reply::new(200, "Protection level set to Private.")
            }
            ProtectionLevel::Clear if self.policy.require_tls_data => Reply::new(534, "Data connections must use TLS."),
            ProtectionLevel::Clear => {
                // A port opened for TLS may accept any address and rely on TLS to identify the client, so it must not
                // be used without TLS.
                if self.private && self.data_mode == DataChannelMode::Passive {
                    self.data_mode = DataChannelMode::None;
                }
                self.private = false;
                Reply::new(200, "Protection level set to Clear.")
            }
            ProtectionLevel::Unsupported => Reply::new(536, "Only PROT C and PROT P are supported."),
            // RFC 2228, section 3.
            ProtectionLevel::Unknown => Reply::new(504, "Unknown protection level; use C or P."),
        }
    }

    /// Always rejects CCC, because later commands could be read and modified in transit.
    pub(crate) fn ccc(&self) -> Reply {
        if self.secure {
            Reply::new(534, "Clearing the control connection is not allowed.")
        } else {
            Reply::new(533, "Control connection is not protected.")
        }
    }
}
