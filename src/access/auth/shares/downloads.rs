//! Records when the files of a link were first downloaded, and tells its owner.

use argosy_events::prose::format_time;
use argosy_model::catalog::tables::shares::{Share, ShareOp};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::effective_account;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::task::spawn;
use argosy_util::text::visible;

use super::only;
use crate::Authenticator;
use crate::links::AccountMail;

/// A download through a link.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Download {
    share: Name,
    /// `None` stands for an archive of everything.
    file: Option<VirtualPath>,
}

impl Authenticator {
    /// Starts to record that `file`, or else everything, was downloaded completely through the link `id`.
    ///
    /// Only a first download causes a commit and a mail, so the holder of a link cannot cause many.
    pub fn record_share_download(&self, id: &Name, file: Option<VirtualPath>) {
        let view = self.inner.node.view();
        let at = self.inner.node.clock.now();

        let share = view.operational.shares.all().get(id);
        let Some(share) = share.and_then(|share| share.after_download(file.as_ref(), at)) else {
            return;
        };

        let download = Download {
            share: id.clone(),
            file,
        };
        if !self.inner.shares.downloads.lock().insert(download.clone()) {
            return;
        }

        let this = self.clone();
        spawn(async move {
            let operation = ShareOp::Downloaded {
                id: download.share.clone(),
                file: download.file.clone(),
                at,
            };
            let committed = this.commit_share(only(operation), None).await;
            this.inner.shares.downloads.lock().remove(&download);

            match committed {
                Ok(()) => this.notify_owner(&share, download.file.as_ref(), at).await,
                Err(error) => tracing::debug!(%error, "did not record a download through a share link"),
            }
        });
    }

    async fn notify_owner(&self, share: &Share, file: Option<&VirtualPath>, at: UnixMillis) {
        let view = self.inner.node.view();
        let Ok(owner) = effective_account(&view, &share.account, share.external.as_ref()) else {
            return;
        };
        let Some(to) = owner.spec.email.clone() else {
            return;
        };
        if view.mail_server().is_none() || !self.inner.shares.notices.try_count(&share.owner(), at) {
            return;
        }

        let mail = AccountMail {
            tenant: owner.spec.tenant.as_deref().cloned(),
            to: to.clone(),
            subject: "Files that you sent were downloaded".to_owned(),
            body: notice(share, file, at),
        };
        let result = self.send_mail(mail).await;
        self.record_mail(share, to, "notice", result);
    }
}

/// Returns the text of the mail to the owner.
fn notice(share: &Share, file: Option<&VirtualPath>, at: UnixMillis) -> String {
    let line = |path: &VirtualPath| format!("  {}\n", visible(String::from_utf8_lossy(path.as_bytes())));
    let paths = match (file, share.target.files()) {
        (Some(path), _) => line(path),
        (None, []) => line(&share.path),
        (None, files) => files.iter().map(|file| line(&file.path)).collect(),
    };

    let link = if share.recipients.is_empty() {
        share.id.to_string()
    } else {
        format!("for {}", share.recipients.join(", "))
    };

    format!(
        "Downloaded at {} through your link {link}:\n\n{paths}\nYour links are under \"Sent files\" in the web client.\n",
        format_time(at)
    )
}
