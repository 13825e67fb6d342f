//! Transfer parameter commands (TYPE, STRU, MODE, REST and ALLO) and ABOR.

use crate::state::{DataChannelMode, SessionState};
use crate::wire::Reply;
use crate::wire::command::Representation;

/// Returns the reply to STRU. Only file structure is supported.
pub(crate) fn stru_reply(supported: bool) -> Reply {
    if supported {
        Reply::new(200, "Structure set to F.")
    } else {
        Reply::new(504, "Only STRU F is supported.")
    }
}

/// Returns the reply to MODE. Only stream mode is supported.
pub(crate) fn mode_reply(supported: bool) -> Reply {
    if supported {
        Reply::new(200, "Mode set to S.")
    } else {
        Reply::new(504, "Only MODE S is supported.")
    }
}

impl SessionState {
    pub(crate) fn set_type(&mut self, representation: Representation) -> Reply {
        match representation {
            Representation::Ascii => {
                self.ascii = true;
                Reply::new(200, "Switching to ASCII mode.")
            }
            Representation::Image => {
                self.ascii = false;
                Reply::new(200, "Switching to binary mode.")
            }
            Representation::Other => Reply::new(504, "Only TYPE A, TYPE I and TYPE L 8 are supported."),
        }
    }

    pub(crate) fn rest(&mut self, offset: u64) -> Reply {
        if offset > i64::MAX as u64 {
            return Reply::new(501, "Restart offset is too large.");
        }
        self.offset = offset;
        Reply::new(350, format!("Restart position accepted ({offset})."))
    }

    pub(crate) fn allo(&mut self, size: u64) -> Reply {
        // A client that gives only a record size sends a dummy first argument (RFC 959, section 4.1.3), so 0 is not a
        // file size.
        self.announced_size = Some(size).filter(|size| *size > 0);
        match self.announced_size {
            Some(size) => Reply::new(200, format!("Expecting {size} bytes.")),
            None => Reply::new(200, "No storage allocation necessary."),
        }
    }

    /// Handles ABOR when no transfer is running.
    pub(crate) fn abor(&mut self) -> Reply {
        self.offset = 0;
        self.announced_size = None;
        // A TLS handshake may already have started on a data connection. A later transfer must not use that connection.
        if self.private && self.data_mode == DataChannelMode::Passive {
            self.data_mode = DataChannelMode::None;
        }
        Reply::new(226, "No transfer in progress.")
    }
}
