//! Mailboxes as a destination.
//!
//! A mail cannot be taken back or looked up, so it is like a file that is written under its final name. A large file is
//! stored for its link before that, which can be repeated.

use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_automation::mail::{Attachment, Mail, MailError, SendError, send_within, tenants};
use argosy_delivery::{Fault, FaultKind};
use argosy_events::prose::format_time;
use argosy_model::access::Access;
use argosy_model::catalog::tables::shares::{
    Share, ShareActivity, ShareOp, SharePolicy, ShareTarget, SharedFile, SharedVersion,
};
use argosy_model::catalog::{
    Account, MailDestination, Object, Operation, OperationalOp, OverwriteRule, StoragePath, Transaction,
    TransferDestination, inherit,
};
use argosy_model::endpoints::{web_service, web_url};
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_util::crypto::{random, sha256};
use argosy_util::error::Message;
use argosy_util::text::{format_size, visible};
use argosy_vfs::Endpoint;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::TryStreamExt;

use super::Attempt;
use crate::copy::Content;
use crate::endpoint::{Destination, Handle};
use crate::engine::TransferRun;
use crate::engine::config::Route;
use crate::select::NameContext;

/// Time allowed for sending one mail.
const SEND_TIMEOUT: Duration = Duration::from_secs(300);
/// Time allowed for creating a link.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a link is valid, unless its account allows less.
const LINK_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The folder that has only the file of one link.
struct LinkFolder {
    owner: Arc<Object<Account>>,
    /// As the owner sees it.
    path: VirtualPath,
    location: StoragePath,
    endpoint: Endpoint,
    /// The URL of the web client.
    origin: String,
}

impl LinkFolder {
    /// Returns the folder for the mail `id`, or why a link to it would not work.
    fn of(run: &TransferRun, mail: &MailDestination, id: &str) -> Result<Self, Fault> {
        let view = &(run.node.views)();
        let refuse = |reason: &str, hint: &str| {
            let reason = format!("the file is too large to be attached, and {reason}");
            Fault::new(FaultKind::Permanent, Message::hinted(reason, hint))
        };

        let owner = mail.link_account.as_deref().and_then(|name| view.accounts.get(name));
        let owner = owner.ok_or_else(|| refuse("no account is to own its link", "set `mail.link_account`"))?;
        if !view.is_account_enabled(&owner.spec) || !SharePolicy::of(view, &owner.spec).downloads {
            let hint = "enable it, and allow downloads in its `sharing`";
            return Err(refuse("`mail.link_account` cannot have links", hint));
        }

        let groups = inherit::group_names(view, Some(owner.clone()));
        let origin = web_service(view, &owner.name, &groups).and_then(|service| web_url(view, service));
        let hint = "set `public_host`, and let `mail.link_account` use an HTTPS service";
        let origin = origin.ok_or_else(|| refuse("its link would have no address", hint))?;

        let path = VirtualPath::parse(format!("/mailed/{id}").as_bytes());
        let path = path.map_err(|error| Fault::new(FaultKind::Permanent, error))?;
        let access = Access::new(view.clone(), owner.clone());
        let granted = access.granted_in(&path, &|_, denies| denies);
        let is_readable = granted.contains(Operation::List) && granted.contains(Operation::Read);

        let location = access.mount_of(&path).and_then(|mount| {
            let path = VirtualPath::resolve(&mount.folder, path.relative_to(&mount.path)?).ok()?;
            is_readable.then(|| StoragePath {
                path,
                ..mount.location()
            })
        });
        let hint = "let it list and read that folder";
        let location = location.ok_or_else(|| refuse("`mail.link_account` cannot download from /mailed", hint))?;

        let endpoint = run
            .endpoint(view, &location.storage)
            .filter(|endpoint| !endpoint.is_remote());
        let reason = "the folder /mailed of `mail.link_account` must be on a storage of ours";
        let endpoint = endpoint.ok_or_else(|| Fault::new(FaultKind::Permanent, reason))?;

        Ok(Self {
            owner,
            path,
            location,
            endpoint,
            origin,
        })
    }

    /// Creates the link to the file `name`, and returns the paragraph that has it.
    async fn share(self, node: &NodeHandle, name: &[u8], recipients: &[String]) -> Result<String, Fault> {
        let failed = |reason: String| Fault::new(FaultKind::Failed, format!("failed to create the link: {reason}"));
        let file_in = |folder: &VirtualPath| folder.join(name).map_err(|error| failed(error.to_string()));
        let path = file_in(&self.path)?;
        let location = StoragePath::new(&self.location.storage, &file_in(&self.location.path)?);

        let found = self.endpoint.caller().attributes(&location.path).await;
        let found = found.map_err(|error| failed(error.to_string()))?;
        let file = SharedFile {
            path: path.clone(),
            version: SharedVersion {
                tag: found.version_tag,
                size: found.size,
                modified: found.modified,
            },
            downloaded_at: None,
        };

        let token = URL_SAFE_NO_PAD.encode(random::<24>().map_err(|error| failed(error.to_string()))?);
        let token_hash = sha256(token.as_bytes());

        let now = node.clock.now();
        let expires_at = now + LINK_LIFETIME.min(SharePolicy::of(&node.view(), &self.owner.spec).max_lifetime.0);
        let share = Share {
            id: Share::id_of(&token_hash).ok_or_else(|| failed("its ID is invalid".to_owned()))?,
            token_hash,
            account: self.owner.name.clone(),
            external: None,
            message: String::new(),
            recipients: recipients.to_vec(),
            restricted: false,
            path,
            location,
            target: ShareTarget::Download(vec![file]),
            contents: None,
            password: None,
            created_at: now,
            expires_at,
            max_uses: None,
            uses: 0,
            downloaded_at: None,
            activity: Some(ShareActivity::default()),
        };

        let transaction = Transaction {
            operational: vec![OperationalOp::Share(ShareOp::Create(Box::new(share)))],
            ..Transaction::default()
        };
        let committed = node.propose(transaction).at_lower_bound().commit(COMMIT_TIMEOUT).await;
        committed.map_err(|error| failed(error.to_string()))?;

        Ok(format!(
            "Download it by {}:\n\n{}/s/{token}",
            format_time(expires_at),
            self.origin
        ))
    }
}

fn fault(error: SendError, recipients: &[String]) -> Fault {
    let kind = match &error {
        SendError::Failed(_, MailError::Unconfirmed(_)) => FaultKind::Unknown,
        SendError::Failed(_, MailError::MessageRejected { .. } | MailError::Address(_) | MailError::Format(_)) => {
            FaultKind::Permanent
        }
        SendError::Failed(_, MailError::Rejected { what, code, .. }) if recipients.contains(what) => match code {
            500.. => FaultKind::Permanent,
            _ => FaultKind::Failed,
        },
        SendError::Failed(_, MailError::MessageDeferred { .. }) => FaultKind::Failed,
        SendError::Failed(..) | SendError::NoServer => FaultKind::Outage,
    };
    Fault::new(kind, error.to_string())
}

impl Attempt<'_> {
    /// Returns the handle of the mail with the file of this number. One that was stored for a link has its hash.
    pub(super) async fn reserve_mail(
        &self,
        route: &Route,
        mail: &MailDestination,
        number: usize,
        target: VirtualPath,
        content: &Content,
    ) -> Result<Handle, Fault> {
        let id = self.message_id(route, number)?;
        let mut handle = Handle::of_mail(route.storage.clone(), target);

        self.slot.take().await?;
        let content = content.repeatable().await?;
        if content.size() <= mail.link_above.0 {
            return Ok(handle);
        }

        let LinkFolder {
            location: folder,
            endpoint,
            ..
        } = LinkFolder::of(self.run, mail, &id)?;
        let path = folder.path.join(handle.path.file_name().unwrap_or_default());
        let path = path.map_err(|error| Fault::new(FaultKind::Permanent, error))?;
        let spec = TransferDestination {
            overwrite: OverwriteRule::Replace,
            ..TransferDestination::new(folder.storage.into(), folder.path)
        };
        let destination = Destination::new(&self.run.endpoints, &endpoint, &spec);

        if let Some(copy) = destination.reserve(&path, None).await? {
            let stored = async {
                let written = destination.write(&copy, &content, &self.slot.progress.copied).await?;
                destination.publish(&written).await?;
                Ok::<_, Fault>(written)
            };
            let stored = stored.await;
            if stored.is_err() {
                let _ = self.run.endpoints.discard(&endpoint, &copy).await;
            }
            handle.sha256 = stored?.sha256;
            handle.size = content.size();
        }
        Ok(handle)
    }

    /// Sends the mail with the file of this number, and returns the handle with its size and hash.
    pub(super) async fn send_mail(
        &self,
        route: &Route,
        mail: &MailDestination,
        number: usize,
        handle: &Handle,
        content: &Content,
    ) -> Result<Handle, Fault> {
        let node = self.run.node.mailer.as_ref();
        let node = node.ok_or_else(|| Fault::new(FaultKind::Outage, "this node cannot send mail"))?;
        if let Some(tenant) = self.config.spec.tenant.as_deref()
            && !(tenants::delay(tenant, Instant::now()).is_zero()
                && tenants::admit(tenant, mail.to.len(), Instant::now()))
        {
            return Err(Fault::new(FaultKind::Outage, "the tenant has sent too much mail"));
        }

        let name = handle.path.file_name().unwrap_or_default();
        let context = NameContext::at(self.run.node.clock.now());
        let subject = self.config.namer().render(&mail.subject, &self.file, name, context);
        let subject = subject.map_err(|error| Fault::new(FaultKind::Permanent, error))?;
        let name = visible(String::from_utf8_lossy(name));

        let mut message = Mail {
            id: self.message_id(route, number)?,
            to: mail.to.clone(),
            subject: String::from_utf8_lossy(&subject).into_owned(),
            needs_all: true,
            ..Mail::default()
        };
        let mut sent = handle.clone();

        let text = if handle.sha256.is_some() {
            let link = LinkFolder::of(self.run, mail, &message.id)?
                .share(node, handle.path.file_name().unwrap_or_default(), &mail.to)
                .await?;
            format!("The file {name} has {}. {link}", format_size(handle.size))
        } else {
            let bytes = content.stream().map_ok(Vec::from).try_concat().await?;
            sent.size = bytes.len() as u64;
            sent.sha256 = Some(hex::encode(sha256(&bytes)));
            message.attachments.push(Attachment {
                name: name.clone(),
                media_type: "application/octet-stream",
                content: bytes,
            });
            format!("The file {name} is attached.")
        };
        message.body = format!("{}\n\n{text}\n", mail.message).trim_start().to_owned();

        let result = send_within(node.clone(), message, SEND_TIMEOUT).await;
        result.map(|()| sent).map_err(|error| fault(error, &mail.to))
    }
}
