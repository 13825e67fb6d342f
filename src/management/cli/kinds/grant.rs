//! `argosy account|group grant ...`: manages the operations allowed or denied on a path or pattern.

use std::collections::BTreeSet;

use argosy_model::catalog::{Account, Grant, GrantFields, Group, Kind, MountFields};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::mount::{mount_rows, path_of};
use crate::error::CliError;
use crate::output::Column;
use crate::resource::edit::Target;
use crate::resource::nested::{NestedList, items};
use crate::resource::{Fields, NameArg, read};
use crate::{Context, parse};

const COLUMNS: &[Column] = &[
    ("IN", "in"),
    ("PATH", field!(GrantFields, path)),
    ("GLOB", field!(GrantFields, glob)),
    ("REGEX", field!(GrantFields, regex)),
    ("ALLOW", field!(GrantFields, allow)),
    ("DENY", field!(GrantFields, deny)),
];

/// The `grant` subcommands of accounts and groups.
#[derive(Debug, Subcommand)]
pub enum GrantCommand {
    /// List grants
    List(NameArg),
    /// Add a grant, replacing an earlier one for the same path or pattern
    ///
    /// Deny takes precedence over allow, and operations that no grant allows are denied. The first --path grant that
    /// allows something in a home replaces the full access that `account create` has granted.
    /// A group's grant applies in addition to the permissions of its mounts.
    ///
    /// Operations: all, read, list, write, overwrite, append, rename, delete, mkdir, rmdir, set-attributes, links
    Add {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        scope: ScopeArgs,
        /// Operations to allow (comma-separated)
        #[arg(long, value_name = "OPERATIONS", value_delimiter = ',', value_parser = parse::operation)]
        allow: Vec<String>,
        /// Operations to deny (comma-separated)
        #[arg(long, value_name = "OPERATIONS", value_delimiter = ',', value_parser = parse::operation)]
        deny: Vec<String>,
    },
    /// Remove the grant for a path or pattern
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        scope: ScopeArgs,
    },
}

/// Flags that select the paths that a grant applies to.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct ScopeArgs {
    /// Match this virtual path and everything below it
    #[arg(long, value_name = "PATH", value_parser = parse::virtual_path)]
    path: Option<VirtualPath>,
    /// Match the full path against this glob; `*` does not match `/`, but `**` does
    #[arg(long, value_name = "GLOB")]
    glob: Option<String>,
    /// Match the full path against this regular expression
    #[arg(long, value_name = "REGEX")]
    regex: Option<String>,
}

impl ScopeArgs {
    fn to_json(&self) -> Value {
        match (&self.path, &self.glob, &self.regex) {
            (Some(path), ..) => json!({ "path": path.to_string() }),
            (_, Some(glob), _) => json!({ "glob": glob }),
            (.., regex) => json!({ "regex": regex }),
        }
    }

    /// Returns whether `grant` has exactly this scope.
    fn matches(&self, grant: &Value) -> bool {
        path_of(grant) == self.path
            && grant[field!(GrantFields, glob)].as_str() == self.glob.as_deref()
            && grant[field!(GrantFields, regex)].as_str() == self.regex.as_deref()
    }
}

impl GrantCommand {
    /// Runs the command on an object of `kind`.
    pub async fn run(self, context: &Context, kind: Kind) -> Result<(), CliError> {
        let list = NestedList::new(context, kind, "grant");
        match self {
            Self::List(target) => list.list_rows(&target, COLUMNS, &grant_rows).await,
            Self::Add {
                target,
                scope,
                allow,
                deny,
            } => {
                if allow.is_empty() && deny.is_empty() {
                    return Err(CliError::usage("at least one of --allow and --deny is required"));
                }

                let mut grant = scope.to_json();
                grant[field!(GrantFields, allow)] = json!(allow);
                grant[field!(GrantFields, deny)] = json!(deny);

                // The grants of the account's own mounts do not reach into a group's mount, and a denial alone must not
                // replace the home's default. Both kinds of grant are stored on the account itself.
                let mut own_path = if kind == Kind::Account && !allow.is_empty() {
                    scope.path.as_ref()
                } else {
                    None
                };
                if let Some(path) = own_path
                    && is_in_group_mount(context, &target.name, path).await?
                {
                    own_path = None;
                }

                let mut replaced_default = false;
                let mut stays_open = false;
                let change = &mut |spec: &mut Value| {
                    let had_default = has_default_home(spec);
                    let grants = grants_of(&spec[field!(Account, home)]);
                    let allows_everything = |grant: &Value| {
                        grant[field!(GrantFields, path)] == "/" && grant[field!(GrantFields, allow)] == json!(["all"])
                    };
                    stays_open = grants
                        .iter()
                        .any(|grant| allows_everything(grant) && !scope.matches(grant));
                    let default_grants = if had_default { grants } else { Vec::new() };

                    if kind == Kind::Account {
                        remove_grant(spec, &scope);
                    }
                    if had_default {
                        spec[field!(Account, home)][field!(MountFields, grants)] = json!(default_grants);
                    }

                    let owner = grant_owner(spec, own_path);
                    let mut grants = grants_of(owner);
                    grants.retain(|grant| {
                        !(scope.matches(grant) || own_path.is_some() && default_grants.contains(grant))
                    });
                    grants.push(grant.clone());
                    owner[field!(MountFields, grants)] = grants.into();
                    replaced_default = had_default && !has_default_home(spec);
                    Ok(())
                };

                target.modify(context, kind, "updated: grant added", change).await?;

                if stays_open && own_path.is_some() {
                    eprintln!("note: the grant for / still allows everything elsewhere in the home");
                }
                if replaced_default
                    && !(own_path.is_some_and(VirtualPath::is_root)
                        && grant[field!(GrantFields, allow)] == json!(["all"]))
                {
                    eprintln!(
                        "note: the home now allows only what is granted; to allow everything else as before, run \
                         `argosy account grant add {} --path / --allow all --deny links`",
                        target.name
                    );
                }

                Ok(())
            }
            Self::Remove { target, scope } => {
                let change = &mut |spec: &mut Value| {
                    // A denial for `/` is removed first, and the full access that it limits only by a second command.
                    let keeps_default =
                        has_default_home(spec) && grants_of(spec).iter().any(|grant| scope.matches(grant));
                    let home_grants = grants_of(&spec[field!(Account, home)]);
                    if remove_grant(spec, &scope) {
                        if keeps_default {
                            spec[field!(Account, home)][field!(MountFields, grants)] = home_grants.into();
                        }
                        return Ok(());
                    }
                    Err(list.missing(&target, "for exactly this path or pattern"))
                };
                target.modify(context, kind, "updated: grant removed", change).await
            }
        }
    }
}

pub(super) fn grant_rows(spec: &Value) -> Vec<Value> {
    let mut rows = Vec::new();
    for mount in &mount_rows(spec) {
        let mount_path = mount[field!(MountFields, path)].as_str().unwrap_or("/");
        let location = if mount_path == "/" { "home" } else { mount_path };
        rows.extend(grants_of(mount).iter().map(|grant| row(location, grant)));
    }
    rows.extend(grants_of(spec).iter().map(|grant| row("everywhere", grant)));
    rows
}

fn row(location: &str, grant: &Value) -> Value {
    let mut row = grant.clone();
    row["in"] = location.into();
    row
}

fn grants_of(owner: &Value) -> Vec<Value> {
    items(&owner[field!(MountFields, grants)]).to_vec()
}

/// Returns whether the only grant of the home is that of [`add_default`], whatever fields a later release adds to it.
fn has_default_home(spec: &Value) -> bool {
    let grants = grants_of(&spec[field!(Account, home)]);
    let full_access = json!(Grant::full_access());
    let mut known_fields = full_access.as_object().into_iter().flatten();
    grants.len() == 1 && known_fields.all(|(name, value)| grants[0][name] == *value)
}

/// Grants full access to the home of a new account or identity provider, unless the flags have set its grants.
pub(super) fn add_default(spec: &mut Fields) {
    if let Some(Value::Object(home)) = spec.get_mut(field!(Account, home)) {
        home.entry(field!(MountFields, grants))
            .or_insert_with(|| json!([Grant::full_access()]));
    }
}

/// Returns whether `path` is in a mount that the account inherits from a direct or indirect group.
async fn is_in_group_mount(context: &Context, account: &Name, path: &VirtualPath) -> Result<bool, CliError> {
    let account = read::get(context, Kind::Account, account).await?;
    let mut pending = decode_field!(account.spec, Account, groups).unwrap_or_default();
    let mut visited = BTreeSet::new();
    while let Some(group) = pending.pop() {
        if !visited.insert(group.name().clone()) {
            continue;
        }
        let group = read::get(context, Kind::Group, &group).await?;
        let mut mount_paths = items(&group.spec[field!(Group, mounts)]).iter().filter_map(path_of);
        if mount_paths.any(|mount_path| path.is_within(&mount_path)) {
            return Ok(true);
        }
        pending.extend(decode_field!(group.spec, Group, groups).unwrap_or_default());
    }
    Ok(false)
}

/// Returns the innermost mount or the home of `spec` that contains `path`, or else `spec` itself.
fn grant_owner<'a>(spec: &'a mut Value, path: Option<&VirtualPath>) -> &'a mut Value {
    let Some(path) = path else {
        return spec;
    };
    let mounts = items(&spec[field!(Account, mounts)]);
    let innermost = mounts
        .iter()
        .enumerate()
        .filter_map(|(index, mount)| Some((index, path_of(mount)?)))
        .filter(|(_, mount_path)| path.is_within(mount_path))
        .max_by_key(|(_, mount_path)| mount_path.as_bytes().len());
    match innermost {
        Some((index, _)) => &mut spec[field!(Account, mounts)][index],
        None if spec[field!(Account, home)].is_object() => &mut spec[field!(Account, home)],
        None => spec,
    }
}

/// Removes the grants with this scope from the object, its home and its mounts. Returns whether there were any.
fn remove_grant(spec: &mut Value, scope: &ScopeArgs) -> bool {
    let mut found = false;
    let mut remove_from = |owner: &mut Value| {
        if let Some(grants) = owner.get_mut(field!(MountFields, grants)).and_then(Value::as_array_mut) {
            found |= grants.extract_if(.., |grant| scope.matches(grant)).count() > 0;
        }
    };
    remove_from(spec);
    if let Some(home) = spec.get_mut(field!(Account, home)) {
        remove_from(home);
    }
    let mounts = spec.get_mut(field!(Account, mounts)).and_then(Value::as_array_mut);
    mounts.into_iter().flatten().for_each(remove_from);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path_scope(path: &str) -> ScopeArgs {
        ScopeArgs {
            path: Some(parse::virtual_path(path).unwrap()),
            glob: None,
            regex: None,
        }
    }

    #[test]
    fn grant_owner_is_innermost_mount_or_object() {
        let mut spec = json!({
            "name": "itself",
            "home": { "name": "home" },
            "mounts": [{ "path": "/a", "name": "a" }, { "path": "/a/b", "name": "b" }],
        });
        for (path, owner) in [
            ("/", "home"),
            ("/ab", "home"),
            ("/a", "a"),
            ("/a/c", "a"),
            ("/a/b/c", "b"),
        ] {
            let path = parse::virtual_path(path).unwrap();
            assert_eq!(grant_owner(&mut spec, Some(&path))["name"], owner, "{path}");
        }
        assert_eq!(grant_owner(&mut spec, None)["name"], "itself");
        let mut without_home = json!({ "name": "itself" });
        assert_eq!(
            grant_owner(&mut without_home, path_scope("/x").path.as_ref())["name"],
            "itself"
        );
    }

    #[test]
    fn removes_grant_by_normalized_path_from_any_owner() {
        assert!(path_scope("/in").matches(&json!({ "path": "/in/" })));
        assert!(!path_scope("/in").matches(&json!({ "path": "/inbox" })));
        assert!(!path_scope("/in").matches(&json!({ "glob": "/in" })));
        let mut spec = json!({
            "home": { "grants": [{ "path": "/a" }] },
            "mounts": [{ "path": "/m", "grants": [{ "path": "/m/b" }] }, { "path": "/n" }],
            "grants": [{ "glob": "/c" }],
        });
        let glob = ScopeArgs {
            path: None,
            glob: Some("/c".to_owned()),
            regex: None,
        };
        for scope in [path_scope("/a"), path_scope("/m/b"), glob] {
            assert!(remove_grant(&mut spec, &scope));
            assert!(!remove_grant(&mut spec, &scope));
        }
        assert_eq!(grant_rows(&spec), Vec::<Value>::new());
    }

    #[test]
    fn removing_a_grant_keeps_what_a_later_release_has_added() {
        let later = json!({ "tag": "red", "deny": ["later"] });
        let spec = |grants: Value| json!({ "later": 1, "home": { "later": 2, "grants": grants } });
        let mut edited = spec(json!([{ "path": "/" }, later]));
        assert!(remove_grant(&mut edited, &path_scope("/")));
        assert_eq!(edited, spec(json!([later])));
    }

    #[test]
    fn default_grant_of_a_later_release_is_recognized() {
        let mut grant = json!(Grant::full_access());
        grant["later"] = Value::Null;
        assert!(has_default_home(&json!({ "home": { "grants": [grant] } })));
        grant["path"] = "/in".into();
        assert!(!has_default_home(&json!({ "home": { "grants": [grant] } })));
    }
}
