//! The partner's end of a route: the folders that it sees, in a new home or in that of a login which it already has.

use std::sync::Arc;

use argosy_api::onboarding::{Answers, Direction, Via};
use argosy_api::{Problem, field};
use argosy_model::access::Access;
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::{Account, Grant, Kind, ObjectKey, Operation, StoragePath};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use serde_json::json;

use super::{Builder, below, given, grant, parse_path};

/// A folder of the partner.
#[derive(Clone)]
pub(super) struct Folder {
    /// As the partner sees it.
    pub path: VirtualPath,
    pub location: StoragePath,
}

/// Where the partner puts and finds the files.
#[derive(Clone)]
pub(super) struct TheirEnd {
    /// The folder that the partner owns.
    pub base: StoragePath,
    /// The part of it that the partner sees.
    pub home: StoragePath,
    pub upload: Folder,
    pub download: Folder,
}

impl TheirEnd {
    /// Returns the grants of a new account.
    pub(super) fn grants(&self, uploads: bool, downloads: bool) -> Vec<Grant> {
        use Operation::{Delete, List, Read, Rename, Write};

        // Clients such as WinSCP upload under a temporary name.
        let mut upload = grant(&self.upload.path, &[List, Write, Rename]);
        let mut download = grant(&self.download.path, &[List, Read, Delete]);

        // A grant also covers the folders below its own.
        if uploads && self.download.path.is_within(&self.upload.path) {
            download.deny = [Write, Rename].into_iter().collect();
        } else if downloads && self.upload.path.is_within(&self.download.path) {
            upload.deny = [Read, Delete].into_iter().collect();
        }

        let mut grants = Vec::from_iter(
            uploads
                .then_some(upload)
                .into_iter()
                .chain(downloads.then_some(download)),
        );
        let root = grant(&VirtualPath::root(), &[List]);
        if grants.iter().all(|other| other.scope != root.scope) {
            grants.insert(0, root);
        }
        grants
    }
}

/// A login that exists, with its folders as far as they are known.
pub(super) struct Existing {
    pub name: Name,
    has_partner: bool,
    home: StoragePath,
    upload: Option<Folder>,
    download: Option<Folder>,
}

impl Existing {
    /// Returns the ways in which files can move.
    pub(super) fn direction(&self) -> Result<Direction, Problem> {
        match (&self.upload, &self.download) {
            (Some(_), Some(_)) => Ok(Direction::Both),
            (Some(_), None) => Ok(Direction::In),
            (None, Some(_)) => Ok(Direction::Out),
            (None, None) => Err(self.lacks("upload_folder")),
        }
    }

    fn lacks(&self, answer: &str) -> Problem {
        let detail = format!(
            "is needed, because the permissions of `{}` single out no folder",
            self.name
        );
        Problem::invalid(
            answer,
            Message::hinted(detail, "give it as the partner sees it, such as /upload"),
        )
    }
}

/// Returns the folder that the `text` of `answer` names, in which the account must be allowed `operation`.
fn named_folder(access: &Access, answer: &str, text: &str, operation: Operation) -> Result<Folder, Problem> {
    let path = parse_path(answer, Some(text))?;
    let is_allowed = access.granted_in(&path, &|_, denies| !denies).contains(operation);
    let location = access.mount_of(&path).and_then(|mount| mount.locate(&path));

    match location {
        Some(location) if is_allowed => Ok(Folder { path, location }),
        _ => {
            let detail = format!(
                "is a folder in which the login lacks the permission `{}`",
                operation.as_str()
            );
            Err(Problem::invalid(answer, detail))
        }
    }
}

/// Returns the only folder besides `taken` in which the account has such permissions. Its home may have any folders.
fn only_folder(access: &Access, taken: Option<&Folder>, is_fit: fn(&[Operation]) -> bool) -> Option<Folder> {
    let mut found = access.reach();
    found.retain(|reach| is_fit(&reach.operations) && taken.is_none_or(|taken| taken.path != reach.path));

    let [only] = &found[..] else { return None };
    (!only.path.is_root()).then(|| Folder {
        path: only.path.clone(),
        location: only.location.clone(),
    })
}

fn has_our_side(answers: &Answers) -> bool {
    let is_ours = |answer: &String| matches!(&**answer, "our_account" | "our_server" | "move_to" | "send_from");
    given(answers).iter().any(is_ours)
}

impl Builder<'_> {
    /// Returns the login of a partner that has no other and no route, if the answers ask for no new one.
    fn only_login(&self) -> Option<Name> {
        let answers = self.answers;
        let is_about_login = |answer: &String| matches!(&**answer, "login" | "keys" | "allowed_networks" | "folder");
        let may_connect = answers.server_url.is_some() || answers.via.is_some_and(|via| via != Via::Login);
        if answers.route.is_none() || may_connect || !has_our_side(answers) || given(answers).iter().any(is_about_login)
        {
            return None;
        }

        // A repeated request finds the transfers that it has created.
        let own = ["in", "out"].map(|way| format!("{}-{way}", self.stem));
        let transfers = self.view.objects(Kind::Transfer).names_of_partner(self.partner);
        let is_unrouted = transfers.iter().all(|name| own.iter().any(|own| own == name.as_str()));

        let accounts = Vec::from_iter(self.view.objects(Kind::Account).names_of_partner(self.partner));
        let [only] = &accounts[..] else { return None };
        (is_unrouted && self.current["as2"].is_null()).then(|| only.clone())
    }

    /// Returns the existing login that gets the route, if one does.
    pub(super) fn find_existing(&self) -> Result<Option<Existing>, Problem> {
        use Operation::{Read, Write};

        let answers = self.answers;
        let Some(name) = answers.account.clone().or_else(|| self.only_login()) else {
            return Ok(None);
        };
        let invalid = |reason: &str| Problem::invalid("account", reason);

        let account = self.view.accounts.get(&name).ok_or_else(|| invalid("does not exist"))?;
        let partner = account.spec.partner.as_deref();
        if partner.is_some_and(|partner| partner != self.partner) {
            return Err(invalid("belongs to another partner"));
        }
        let has_partner = partner.is_some();

        let access = Access::new(Arc::new(self.view.clone()), account);
        let home = access.mount_of(&VirtualPath::root()).map(|home| home.location());
        let home = home.ok_or_else(|| invalid("has no home"))?;

        let named = |answer, text: &Option<String>, operation| {
            let folder = text
                .as_deref()
                .map(|text| named_folder(&access, answer, text, operation));
            folder.transpose()
        };
        let download = named("download_folder", &answers.download_folder, Read)?;
        let upload = named("upload_folder", &answers.upload_folder, Write)?;
        let upload = upload.or_else(|| only_folder(&access, download.as_ref(), |allowed| allowed.contains(&Write)));
        let is_outbox = |allowed: &[Operation]| allowed.contains(&Read) && !allowed.contains(&Write);
        let download = download.or_else(|| only_folder(&access, upload.as_ref(), is_outbox));

        Ok(Some(Existing {
            name,
            has_partner,
            home,
            upload,
            download,
        }))
    }

    /// Returns the partner's folders. With OpenPGP, a new home is beside the files in clear text.
    pub(super) fn their_end(&mut self, direction: Direction, has_pgp: bool) -> Result<TheirEnd, Problem> {
        let end = match &self.existing {
            Some(existing) => {
                let needed = |folder: &Option<Folder>, answer, unused_with| match folder {
                    Some(folder) => Ok(folder.clone()),
                    None if direction == unused_with => in_home(&existing.home, answer, "/"),
                    None => Err(existing.lacks(answer)),
                };
                TheirEnd {
                    base: existing.home.clone(),
                    home: existing.home.clone(),
                    upload: needed(&existing.upload, "upload_folder", Direction::Out)?,
                    download: needed(&existing.download, "download_folder", Direction::In)?,
                }
            }
            None => {
                let answers = self.answers;
                let base = self.base_folder()?;
                let home = if has_pgp {
                    below(&base, "encrypted")?
                } else {
                    base.clone()
                };
                self.blueprint.default_folder = answers.folder.is_none().then(|| base.clone());

                TheirEnd {
                    upload: in_home(
                        &home,
                        "upload_folder",
                        answers.upload_folder.as_deref().unwrap_or("/inbox"),
                    )?,
                    download: in_home(
                        &home,
                        "download_folder",
                        answers.download_folder.as_deref().unwrap_or("/outbox"),
                    )?,
                    base,
                    home,
                }
            }
        };

        if direction == Direction::Both
            && self.view.place(&end.upload.location) == self.view.place(&end.download.location)
        {
            let reason = "must differ from the folder of the uploads, or our files would come back";
            return Err(Problem::invalid("download_folder", reason));
        }
        if let Some(existing) = &self.existing {
            let mut uses = Vec::new();
            if direction != Direction::Out {
                self.blueprint.existing_uploads = Some(end.upload.location.clone());
                uses.push(format!("uploads to {}", end.upload.path));
            }
            if direction != Direction::In {
                self.blueprint.existing_downloads = Some(end.download.location.clone());
                uses.push(format!("downloads from {}", end.download.path));
            }
            let sentence = format!(
                "The login {} stays as it is, and {}.",
                existing.name,
                uses.join(" and ")
            );
            self.blueprint.summary.push(sentence);
        }
        Ok(end)
    }

    /// Returns whether the partner can own the existing `home`, because nobody else has a folder in it.
    pub(super) fn may_own(&self, home: &StoragePath) -> bool {
        let existing = self.existing.as_ref().map(|existing| &existing.name);
        let mut users = self.view.folder_users(home, Relation::WITHIN, Role::MOUNTED);
        !home.path.is_root()
            && self.view.partner_at(home).is_none()
            && users.all(|user| user.key.kind == Kind::Account && Some(&user.key.name) == existing)
    }

    /// Makes the existing login that of the partner. Fails if it has got no route.
    pub(super) fn adopt_existing(&mut self) -> Result<(), Problem> {
        let Some(existing) = &self.existing else { return Ok(()) };
        if self.blueprint.created.is_empty() {
            let reason = Message::hinted(
                "is needed, because the files would stay where they are",
                "name an account, a server or another folder of ours",
            );
            return Err(Problem::invalid("our_account", reason));
        }

        if !existing.has_partner {
            let patch = json!({ field!(Account, partner): self.partner });
            let key = ObjectKey::new(Kind::Account, &existing.name);
            self.blueprint.patched.push((key, patch));
        }
        Ok(())
    }
}

/// Returns the folder of `home` that the `text` of `answer` names.
fn in_home(home: &StoragePath, answer: &str, text: &str) -> Result<Folder, Problem> {
    let path = parse_path(answer, Some(text))?;
    let stored = path.rebase(&VirtualPath::root(), &home.path);
    let stored = stored.ok_or_else(|| Problem::invalid(answer, "is too long"))?;

    Ok(Folder {
        location: StoragePath::new(&home.storage, &stored),
        path,
    })
}
