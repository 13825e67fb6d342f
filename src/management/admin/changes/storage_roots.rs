//! Rejects a storage that would expose the keys and the configuration of a node, or hide that it overlaps another.
//!
//! This check gives the administrator an immediate error. The VFS repeats it whenever it opens a storage, because a
//! root can become a symbolic link and nodes can be added later.

use std::path::{Path, PathBuf};

use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{Kind, ObjectKey, Spec, Transaction, View};
use argosy_model::ids::Name;
use argosy_node::peers::MemberResponse;
use argosy_util::error::Message;

use crate::{AdminApi, limits};

/// Checks that no new storage root contains, or is inside, the data directory of a reachable member, or is in
/// `/proc`.
pub(super) async fn check(api: &AdminApi, transaction: &Transaction) -> Result<(), Problem> {
    let view = api.node.view();

    let mut new_roots = Vec::new();
    for (name, spec) in &transaction.puts {
        if let Spec::Storage(storage) = spec
            && let Some(posix) = storage.posix()
            && view
                .storages
                .get(name)
                .is_none_or(|old| old.spec.location() != storage.location())
        {
            new_roots.push((name, &posix.root));
        }
    }

    if new_roots.is_empty() {
        return Ok(());
    }

    let responses = api.node.member_reports(limits::PEER_DEADLINE).await;
    for (name, root) in new_roots {
        let resolved = resolve(root).await;
        let roots = || resolved.as_deref().into_iter().chain([Path::new(root)]);
        let reject = |detail: Message| {
            let object = ObjectKey {
                kind: Kind::Storage,
                name: Name::clone(name),
            };
            Problem::from_error(ProblemCode::Invalid, &detail).with_object(object)
        };

        if roots().any(|root| root.starts_with("/proc")) {
            return Err(reject(Message::hinted(
                format!("the root of storage `{name}` is in /proc and would expose the node's memory"),
                "choose another folder",
            )));
        }

        if let Some(real) = &resolved
            && let Some(other) = hidden_overlap(&view, name, Path::new(root), real).await
        {
            return Err(reject(Message::hinted(
                format!("the root of storage `{name}` overlaps that of storage `{other}` through a symbolic link"),
                "name both roots without links, so that the rules about folders can compare them",
            )));
        }

        let overlaps = |dir: &&String| roots().any(|root| root.starts_with(dir) || Path::new(dir).starts_with(root));
        for MemberResponse { member, result, .. } in &responses {
            if let Some(dir) = result.iter().flat_map(|report| &report.data_dirs).find(overlaps) {
                let detail = Message::hinted(
                    format!(
                        "the root of storage `{name}` overlaps `{dir}`, the data directory of {}, and would expose \
                         that node's keys",
                        member.name
                    ),
                    "choose a folder that neither contains a data directory nor is inside one",
                );
                return Err(reject(detail));
            }
        }
    }

    Ok(())
}

/// Returns another storage that overlaps the `real` path of `root`, although the two roots as written do not.
async fn hidden_overlap<'a>(view: &'a View, name: &Name, root: &Path, real: &Path) -> Option<&'a Name> {
    let overlap = |left: &Path, right: &Path| left.starts_with(right) || right.starts_with(left);

    for storage in view.storages.values().filter(|storage| storage.name != *name) {
        if let Some(other) = storage.spec.posix()
            && !overlap(root, Path::new(&other.root))
            && resolve(&other.root).await.is_some_and(|other| overlap(real, &other))
        {
            return Some(&storage.name);
        }
    }
    None
}

/// Resolves the symbolic links in `root`. Returns `None` if it does not exist on this node or its file system hangs.
async fn resolve(root: &str) -> Option<PathBuf> {
    let root = root.to_owned();
    let resolving = argosy_util::task::blocking(move || std::fs::canonicalize(root).ok());
    let resolved = tokio::time::timeout(limits::RESOLVE_ROOT_TIMEOUT, resolving).await;
    resolved.ok()?.ok()?
}
