//! Validates the commands that use a data connection: RETR, STOR, APPE, STOU, LIST, NLST and MLSD.

use crate::listing::ListFormat;
use crate::state::{Action, DataChannelMode, SessionState, Transfer, TransferKind};
use crate::wire::command::ListOptions;
use crate::wire::{Command, Reply};

impl SessionState {
    /// Handles a transfer command. REST, ALLO and the data connection apply to one transfer only, whether or not it
    /// succeeds.
    pub(crate) fn build_transfer(&mut self, command: Command) -> Action {
        let offset = std::mem::take(&mut self.offset);
        let announced_size = self.announced_size.take();

        if self.policy.require_tls_data && !self.private {
            return Action::Reply(Reply::new(521, "Data connections must use TLS; use PROT P first."));
        }
        if self.data_mode == DataChannelMode::None {
            return Action::Reply(Reply::new(425, "Use PASV, EPSV, PORT or EPRT first."));
        }

        let kind = match self.transfer_kind(command) {
            Ok(kind) => kind,
            Err(reply) => return Action::Reply(reply),
        };
        let is_file_transfer = !matches!(kind, TransferKind::List { .. });
        if offset > 0 && self.ascii && is_file_transfer {
            return Action::Reply(Reply::new(550, "REST is not supported in ASCII mode."));
        }

        let ignores_offset = matches!(
            kind,
            TransferKind::Store { append: true, .. } | TransferKind::StoreUnique { .. }
        );
        Action::Transfer(Transfer {
            offset: if ignores_offset || !is_file_transfer { 0 } else { offset },
            kind,
            data_mode: std::mem::replace(&mut self.data_mode, DataChannelMode::None),
            private: self.private,
            ascii: self.ascii,
            announced_size,
        })
    }

    fn transfer_kind(&self, command: Command) -> Result<TransferKind, Reply> {
        let store = |path: &[u8], append| {
            // Otherwise an upload into a missing folder would create a file with the folder's name.
            if path.ends_with(b"/") {
                return Err(Reply::new(553, "A file name must not end with a slash."));
            }
            Ok(TransferKind::Store {
                path: self.resolve_path(path)?,
                append,
            })
        };

        let list = |path: &[u8], format, options| {
            Ok(TransferKind::List {
                path: self.resolve_path(path)?,
                format,
                options,
            })
        };

        match command {
            Command::Retr(path) => Ok(TransferKind::Retrieve(self.resolve_path(&path)?)),
            Command::Stor(path) => store(&path, false),
            Command::Appe(path) => store(&path, true),
            Command::Stou(path) => Ok(TransferKind::StoreUnique {
                folder: self.folder.clone(),
                requested: (!path.is_empty()).then(|| self.resolve_path(&path)).transpose()?,
            }),
            Command::Nlst(options, path) if !options.long => list(&path, ListFormat::Names(path.clone()), options),
            Command::List(options, path) | Command::Nlst(options, path) => list(&path, ListFormat::Long, options),
            Command::Mlsd(path) => list(&path, ListFormat::Facts(self.facts), ListOptions::default()),
            _ => Err(Reply::new(500, "Not a transfer command.")),
        }
    }
}
