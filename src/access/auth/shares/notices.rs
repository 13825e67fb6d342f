//! Records the first downloads and the uploads through a link, and tells its owner.

use argosy_events::prose::format_time;
use argosy_model::catalog::tables::shares::{ReceivedFile, Share, ShareOp, ShareTarget};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::effective_account;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::task::spawn;
use argosy_util::text::{format_size, visible};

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
        // A folder can have thousands of files, so only the first of them and the last get a mail.
        let is_begun = share.is_some_and(|share| share.target == ShareTarget::Folder && share.downloaded_at.is_some());
        let Some(share) = share.and_then(|share| share.after_download(file.as_ref(), at)) else {
            return;
        };
        let is_announced = !is_begun || share.folder_progress().is_some_and(|progress| progress.is_complete);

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
                Ok(()) if is_announced => {
                    let body = download_notice(&share, download.file.as_ref(), at);
                    this.notify_owner(&share, "Files that you sent were downloaded", body)
                        .await;
                }
                Ok(()) => {}
                Err(error) => tracing::debug!(%error, "did not record a download through a share link"),
            }
        });
    }

    /// Starts to record that a file of `size` bytes was stored at `path` through `share`.
    pub fn record_share_upload(&self, share: &Share, path: &VirtualPath, size: u64) {
        let file = ReceivedFile {
            name: String::from_utf8_lossy(path.file_name().unwrap_or_default()).into_owned(),
            size,
            received_at: self.inner.node.clock.now(),
        };
        let paths = format!("  {} ({})\n", visible(path), format_size(size));
        let body = notice(share, "Uploaded", file.received_at, &paths);

        let this = self.clone();
        let share = share.clone();
        spawn(async move {
            let operation = ShareOp::Received(share.id.clone(), file);
            if share.activity.is_some()
                && let Err(error) = this.commit_share(only(operation), None).await
            {
                tracing::debug!(%error, "did not record an upload through a share link");
            }
            this.notify_owner(&share, "A file that you requested has arrived", body)
                .await;
        });
    }

    async fn notify_owner(&self, share: &Share, subject: &str, body: String) {
        let view = self.inner.node.view();
        let at = self.inner.node.clock.now();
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
            subject: subject.to_owned(),
            body,
        };
        let result = self.send_mail(mail).await;
        self.record_mail(share, to, "notice", result);
    }
}

fn download_notice(share: &Share, file: Option<&VirtualPath>, at: UnixMillis) -> String {
    let line = |path: &VirtualPath| format!("  {}\n", visible(String::from_utf8_lossy(path.as_bytes())));
    let mut paths = match (file, share.target.files()) {
        (Some(path), _) => line(path),
        (None, []) => line(&share.path),
        (None, files) => files.iter().map(|file| line(&file.path)).collect(),
    };
    if let Some(progress) = share.folder_progress() {
        paths += &format!("\nOf the folder: {progress}.\n");
    }
    notice(share, "Downloaded", at, &paths)
}

/// Returns the text of a mail to the owner.
fn notice(share: &Share, verb: &str, at: UnixMillis, paths: &str) -> String {
    let link = if share.recipients.is_empty() {
        share.id.to_string()
    } else {
        format!("for {}", share.recipients.join(", "))
    };

    format!(
        "{verb} at {} through your link {link}:\n\n{paths}\nYour links are under \"Sent files\" in the web client.\n",
        format_time(at)
    )
}
