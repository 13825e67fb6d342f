//! Mailboxes as a destination.
//!
//! A mail cannot be taken back or looked up, so it is like a file that is written under its final name. A large file is
//! stored for its link before that, which can be repeated. The token of the link is derived from the ID of the mail, so that
//! every attempt finds the same link without a secret in the record.

use std::fmt::Display;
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
    TransferDestination, View, inherit,
};
use argosy_model::clock::UnixMillis;
use argosy_model::endpoints::{web_service, web_url};
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_storage::PrefixHash;
use argosy_util::crypto::sha256;
use argosy_util::error::Message;
use argosy_util::text::{format_size, visible};
use argosy_vfs::{Endpoint, VfsError};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::TryStreamExt;

use super::Attempt;
use crate::copy::{Content, hash_prefix};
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

/// Maximum number of links for one mail. It needs another only when the last was revoked or is about to expire.
const MAX_LINKS: u32 = 1000;

fn link_failure(reason: impl Display) -> Fault {
    Fault::new(FaultKind::Failed, format!("failed to create the link: {reason}"))
}

/// The link that a mail is to have.
struct Link {
    id: Name,
    token: String,
    /// Set if an earlier attempt has created it.
    expires_at: Option<UnixMillis>,
}

/// The folder that has only the file of one link.
struct LinkFolder {
    mail_id: String,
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
            mail_id: id.to_owned(),
            owner,
            path,
            location,
            endpoint,
            origin,
        })
    }

    fn lifetime(&self, view: &View) -> Duration {
        LINK_LIFETIME.min(SharePolicy::of(view, &self.owner.spec).max_lifetime.0)
    }

    fn location_of(&self, name: &[u8]) -> Result<StoragePath, Fault> {
        let path = self.location.path.join(name).map_err(link_failure)?;
        Ok(StoragePath::new(&self.location.storage, &path))
    }

    /// Returns the stored file `name` as a link has it, or `None` if there is none.
    async fn shared_file(&self, name: &[u8]) -> Result<Option<SharedFile>, Fault> {
        let found = match self.endpoint.caller().attributes(&self.location_of(name)?.path).await {
            Err(VfsError::NotFound) => return Ok(None),
            found => found.map_err(link_failure)?,
        };

        Ok(Some(SharedFile {
            path: self.path.join(name).map_err(link_failure)?,
            version: SharedVersion {
                tag: found.version_tag,
                size: found.size,
                modified: found.modified,
            },
            downloaded_at: None,
        }))
    }

    /// Returns the link of an earlier attempt if it leads to `file` and has half of its time left, and otherwise a new one.
    fn link(&self, node: &NodeHandle, file: Option<&SharedFile>) -> Result<Link, Fault> {
        let view = node.view();
        let shares = &view.operational.shares;
        let owner = AccountId::from(self.owner.name.clone());
        let needed_until = node.clock.now() + self.lifetime(&view) / 2;

        let is_usable = |share: &Share| {
            let is_file =
                |own: &SharedFile| file.is_some_and(|file| file.path == own.path && file.version == own.version);
            share.account == self.owner.name
                && share.expires_at > needed_until
                && share.target.files().iter().any(is_file)
        };

        for number in 0..MAX_LINKS {
            let secret = node.derive(format!("mailed link {} {number}", self.mail_id).as_bytes());
            let secret = secret.ok_or_else(|| link_failure("this node does not have the cluster's key"))?;
            let token = URL_SAFE_NO_PAD.encode(&secret[..24]);
            let id = Share::id_of(&sha256(token.as_bytes())).ok_or_else(|| link_failure("its ID is invalid"))?;

            let expires_at = match shares.all().get(&id) {
                Some(share) if is_usable(share) => Some(share.expires_at),
                None if shares.ended_of(&owner).all(|ended| ended.share.id != id) => None,
                _ => continue,
            };
            return Ok(Link { id, token, expires_at });
        }

        Err(link_failure("the mail has had too many"))
    }

    /// Returns the size and the hash of the file `name`, if an earlier attempt has stored it and created its link.
    async fn linked_content(&self, node: &NodeHandle, name: &[u8]) -> Result<Option<PrefixHash>, Fault> {
        let file = self.shared_file(name).await?;
        if self.link(node, file.as_ref())?.expires_at.is_none() {
            return Ok(None);
        }

        let chunks = self.endpoint.read(&self.location_of(name)?.path, 0).await;
        let hash = hash_prefix(chunks.map_err(link_failure)?, u64::MAX).await;
        hash.map(Some).map_err(link_failure)
    }

    /// Returns the paragraph with the link to the file `name`, which is created unless it exists.
    async fn share(&self, node: &NodeHandle, name: &[u8], recipients: &[String]) -> Result<String, Fault> {
        let file = self.shared_file(name).await?;
        let file = file.ok_or_else(|| link_failure("its file has been removed"))?;

        let link = self.link(node, Some(&file))?;
        let expires_at = match link.expires_at {
            Some(time) => time,
            None => self.create(node, &link, file, recipients).await?,
        };

        let deadline = format_time(expires_at);
        Ok(format!(
            "Download it by {deadline}:\n\n{}/s/{}",
            self.origin, link.token
        ))
    }

    /// Commits `link`, and returns when it expires.
    async fn create(
        &self,
        node: &NodeHandle,
        link: &Link,
        file: SharedFile,
        recipients: &[String],
    ) -> Result<UnixMillis, Fault> {
        let path = file.path.clone();
        let location = self.location_of(path.file_name().unwrap_or_default())?;
        let token_hash = sha256(link.token.as_bytes());

        let now = node.clock.now();
        let expires_at = now + self.lifetime(&node.view());
        let share = Share {
            id: link.id.clone(),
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
        committed.map(|_| expires_at).map_err(link_failure)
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
    fn mailer(&self) -> Result<&NodeHandle, Fault> {
        let node = self.run.node.mailer.as_ref();
        node.ok_or_else(|| Fault::new(FaultKind::Outage, "this node cannot send mail"))
    }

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

        let name = handle.path.file_name().unwrap_or_default();
        let folder = LinkFolder::of(self.run, mail, &id)?;
        if let Some(hash) = folder.linked_content(self.mailer()?, name).await? {
            handle.size = hash.length();
            handle.sha256 = Some(hash.finish());
            return Ok(handle);
        }

        let path = folder.location_of(name)?.path;
        let LinkFolder {
            location: folder,
            endpoint,
            ..
        } = folder;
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
        let node = self.mailer()?;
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
