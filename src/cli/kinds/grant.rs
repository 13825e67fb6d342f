//! `argosy account|group|role grant ...`: what may be done below which path, or where a pattern matches.

use argosy_model::catalog::Kind;
use argosy_model::path::VirtualPath;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::error::CliError;
use crate::cli::output::Column;
use crate::cli::resource::edit::WriteArgs;
use crate::cli::resource::{self, NameArg};
use crate::cli::{Context, parse};

const COLUMNS: &[Column] = &[
    ("IN", "in"),
    ("PATH", "path"),
    ("GLOB", "glob"),
    ("REGEX", "regex"),
    ("ALLOW", "allow"),
    ("DENY", "deny"),
];

const EXAMPLES: &str = "\
Denying wins over allowing; what no grant allows is denied. An account's home without any grant allows everything:
its first grant by path ends that, so grant `/` first, then deny or allow below it.

Operations: all, read, list, write, overwrite, append, rename, delete, mkdir, rmdir, set-attributes, links

Examples:
  argosy account grant add alice --path /inbox --allow read,list --deny delete
  argosy account grant add alice --glob '/**/*.exe' --deny write
  argosy group grant add partners --path /shared --allow read,list";

/// Commands on grants.
#[derive(Debug, Subcommand)]
pub enum GrantCommand {
    /// List the grants
    List {
        #[command(flatten)]
        one: NameArg,
    },
    /// Say what may be done; replaces the grant for that very path or pattern
    #[command(after_help = EXAMPLES)]
    Add {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        scope: ScopeArgs,
        /// What is allowed, separated by commas
        #[arg(long, value_name = "OPERATIONS", value_delimiter = ',', value_parser = parse::operation)]
        allow: Vec<String>,
        /// What is denied, separated by commas
        #[arg(long, value_name = "OPERATIONS", value_delimiter = ',', value_parser = parse::operation)]
        deny: Vec<String>,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Remove the grant for a path or pattern
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        scope: ScopeArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
}

/// Where a grant holds.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct ScopeArgs {
    /// At this path and below, as it is seen after signing in
    #[arg(long, value_name = "PATH", value_parser = parse::virtual_path)]
    path: Option<VirtualPath>,
    /// Where this glob matches the whole path: `*` stops at `/`, `**` does not
    #[arg(long, value_name = "GLOB")]
    glob: Option<String>,
    /// Where this regular expression matches the whole path
    #[arg(long, value_name = "REGEX")]
    regex: Option<String>,
}

impl ScopeArgs {
    fn json(&self) -> Value {
        match (&self.path, &self.glob, &self.regex) {
            (Some(path), ..) => json!({ "path": path.to_string() }),
            (_, Some(glob), _) => json!({ "glob": glob }),
            (.., regex) => json!({ "regex": regex }),
        }
    }

    /// Whether `grant` holds just there.
    fn is_of(&self, grant: &Value) -> bool {
        let path = grant["path"].as_str().and_then(|text| parse::virtual_path(text).ok());
        path == self.path
            && grant["glob"].as_str() == self.glob.as_deref()
            && grant["regex"].as_str() == self.regex.as_deref()
    }
}

impl GrantCommand {
    /// Runs the command on an object of `kind`.
    pub async fn run(self, context: &Context, kind: Kind) -> Result<(), CliError> {
        match self {
            Self::List { one } => resource::list_of(context, kind, &one.name, COLUMNS, listed).await,
            Self::Add {
                one,
                scope,
                allow,
                deny,
                write,
            } => {
                if allow.is_empty() && deny.is_empty() {
                    return Err(CliError::usage("give --allow, --deny, or both"));
                }
                let mut grant = scope.json();
                grant["allow"] = json!(allow);
                grant["deny"] = json!(deny);
                resource::modify(context, kind, &one.name, &write, "has a changed grant", |spec| {
                    let place = place_of(kind, spec, scope.path.as_ref());
                    let mut grants = grants_of(place);
                    grants.retain(|grant| !scope.is_of(grant));
                    grants.push(grant.clone());
                    place["grants"] = grants.into();
                    Ok(())
                })
                .await
            }
            Self::Remove { one, scope, write } => {
                resource::modify(context, kind, &one.name, &write, "has one grant less", |spec| {
                    if remove(spec, &scope) {
                        return Ok(());
                    }
                    let label = resource::label(kind, &one.name);
                    Err(CliError::failed(format!(
                        "{label} has no grant for that very path or pattern; `grant list` shows its grants"
                    )))
                })
                .await
            }
        }
    }
}

fn listed(spec: &Value) -> Vec<Value> {
    let home = spec["home"].is_object().then_some(&spec["home"]);
    let mounts = home.into_iter().chain(spec["mounts"].as_array().into_iter().flatten());
    let mut rows = Vec::new();
    for mount in mounts {
        let at = mount["path"].as_str().unwrap_or("/");
        let shown = if at == "/" { "home" } else { at };
        match mount["grants"].as_array() {
            Some(grants) => rows.extend(grants.iter().map(|grant| row(shown, grant))),
            None if at == "/" => rows.push(json!({ "in": shown, "path": at, "allow": ["all"], "deny": [] })),
            None => {}
        }
    }
    rows.extend(grants_of(spec).iter().map(|grant| row("everywhere", grant)));
    rows
}

fn row(place: &str, grant: &Value) -> Value {
    let mut row = grant.clone();
    row["in"] = place.into();
    row
}

fn grants_of(place: &Value) -> Vec<Value> {
    place["grants"].as_array().cloned().unwrap_or_default()
}

/// Returns where a grant for `path` belongs: an account's innermost mount that contains it, or else the object itself.
fn place_of<'a>(kind: Kind, spec: &'a mut Value, path: Option<&VirtualPath>) -> &'a mut Value {
    let Some(path) = path.filter(|_| kind == Kind::Account) else {
        return spec;
    };
    let places = spec["mounts"].as_array().cloned().unwrap_or_default();
    let best = places
        .iter()
        .enumerate()
        .filter_map(|(index, mount)| Some((index, parse::virtual_path(mount["path"].as_str()?).ok()?)))
        .filter(|(_, at)| path.is_within(at))
        .max_by_key(|(_, at)| at.as_bytes().len());
    match best {
        Some((index, _)) => &mut spec["mounts"][index],
        None if spec["home"].is_object() => &mut spec["home"],
        None => spec,
    }
}

/// Takes the grant away wherever it stands; whether there was one.
fn remove(spec: &mut Value, scope: &ScopeArgs) -> bool {
    let mut found = false;
    let mut take = |place: &mut Value| {
        if let Some(grants) = place.get_mut("grants").and_then(Value::as_array_mut) {
            let before = grants.len();
            grants.retain(|grant| !scope.is_of(grant));
            found |= grants.len() < before;
        }
    };
    take(spec);
    if let Some(home) = spec.get_mut("home") {
        take(home);
    }
    let mounts = spec.get_mut("mounts").and_then(Value::as_array_mut);
    mounts.into_iter().flatten().for_each(take);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn below(path: &str) -> ScopeArgs {
        ScopeArgs {
            path: Some(parse::virtual_path(path).unwrap()),
            glob: None,
            regex: None,
        }
    }

    #[test]
    fn an_accounts_grant_goes_to_its_mount_with_the_longest_place_and_a_groups_to_the_group() {
        let mut spec = json!({
            "name": "itself",
            "home": { "name": "home" },
            "mounts": [{ "path": "/a", "name": "a" }, { "path": "/a/b", "name": "b" }],
        });
        for (path, place) in [
            ("/", "home"),
            ("/ab", "home"),
            ("/a", "a"),
            ("/a/c", "a"),
            ("/a/b/c", "b"),
        ] {
            let path = parse::virtual_path(path).unwrap();
            assert_eq!(place_of(Kind::Account, &mut spec, Some(&path))["name"], place, "{path}");
            assert_eq!(
                place_of(Kind::Group, &mut spec, Some(&path))["name"],
                "itself",
                "{path}"
            );
        }
        assert_eq!(place_of(Kind::Account, &mut spec, None)["name"], "itself");
        let mut homeless = json!({ "name": "itself" });
        assert_eq!(
            place_of(Kind::Account, &mut homeless, below("/x").path.as_ref())["name"],
            "itself"
        );
    }

    #[test]
    fn a_grant_is_found_however_its_path_is_written_and_wherever_it_stands() {
        assert!(below("/in").is_of(&json!({ "path": "/in/" })));
        assert!(!below("/in").is_of(&json!({ "path": "/inbox" })));
        assert!(!below("/in").is_of(&json!({ "glob": "/in" })));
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
        for scope in [below("/a"), below("/m/b"), glob] {
            assert!(remove(&mut spec, &scope));
            assert!(!remove(&mut spec, &scope));
        }
        assert_eq!(listed(&spec), Vec::<Value>::new());
    }
}
