//! Stores connection profiles in `~/.config/argosy/profiles.toml` or `%APPDATA%\argosy\profiles.toml`,
//! which only the user can access.
//!
//! That file never contains a token. A token is stored in a separate file or comes from an environment variable or a
//! command. The `argosy profile` commands are in `profile`.

use std::collections::BTreeMap;
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::trust::{Fingerprint, TrustSource};
use crate::error::CliError;
use crate::{input, sys};

/// Name of the profiles file in the configuration directory.
const FILE_NAME: &str = "profiles.toml";

/// All profiles of a user.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profiles {
    /// The name of the default profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// The profiles by name.
    #[serde(default, rename = "profile")]
    pub profiles: BTreeMap<String, Profile>,
}

/// The connection settings for one cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    /// Server URLs (`https://HOST:PORT`), tried in order.
    pub servers: Vec<String>,
    /// The pinned CA fingerprint (`sha256:...`), if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_fingerprint: Option<String>,
    /// The CA certificate file. A relative path is resolved against the configuration directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Whether the CAs of the operating system are trusted instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ca_system: bool,
    /// The token file. A relative path is resolved against the configuration directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The file with the session of `argosy login`, which takes precedence over the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_file: Option<PathBuf>,
    /// The environment variable that holds the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_env: Option<String>,
    /// The program that prints the token, followed by its arguments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_command: Option<Vec<String>>,
}

/// The configuration directory that contains the profiles and their files.
#[derive(Debug, Clone)]
pub struct ProfileStore {
    dir: PathBuf,
}

impl ProfileStore {
    /// Locates the `argosy` directory in the user's configuration directory. `get_env` looks up environment variables.
    pub fn from_env(get_env: impl Fn(&str) -> Option<std::ffi::OsString>) -> Result<Self, CliError> {
        let env_path = |name: &str| get_env(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let (dir, reason) = if cfg!(windows) {
            (env_path("APPDATA"), "APPDATA is not set")
        } else {
            let dir = env_path("XDG_CONFIG_HOME").or_else(|| env_path("HOME").map(|home| home.join(".config")));
            (dir, "neither HOME nor XDG_CONFIG_HOME is set")
        };
        let dir = dir.ok_or_else(|| {
            CliError::usage(format!("cannot locate profiles because {reason}")).with_hint("use --server")
        })?;
        Ok(Self {
            dir: dir.join("argosy"),
        })
    }

    /// Loads the profiles. A missing file counts as empty.
    pub fn load(&self) -> Result<Profiles, CliError> {
        let path = self.path(Path::new(FILE_NAME));
        if !path.exists() {
            return Ok(Profiles::default());
        }
        #[cfg(unix)]
        ensure_private(&path)?;
        toml::from_str(&input::read_text(&path)?).map_err(|error| {
            CliError::failed(format!("failed to parse the profiles in {}", path.display())).with_source(error)
        })
    }

    /// Writes all profiles.
    pub fn save(&self, profiles: &Profiles) -> Result<(), CliError> {
        let text = toml::to_string(profiles)
            .map_err(|error| CliError::failed("failed to serialize the profiles").with_source(error))?;
        self.write(Path::new(FILE_NAME), text.as_bytes())
    }

    /// Writes a file with mode 0600 to the configuration directory.
    pub fn write(&self, name: &Path, content: &[u8]) -> Result<(), CliError> {
        sys::create_private_dir(&self.dir)?;
        Ok(sys::write_file(&self.path(name), content, 0o600)?)
    }

    /// Removes the CA, token and session files that `profile` owns, which are those with a relative path.
    pub fn remove_files(&self, profile: &Profile) -> Result<(), CliError> {
        let files = [&profile.ca_file, &profile.token_file, &profile.session_file];
        for file in files.into_iter().flatten().filter(|file| file.is_relative()) {
            let path = self.path(file);
            match std::fs::remove_file(&path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(CliError::failed(format!("failed to remove {}", path.display())).with_source(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes a profile. Its files are removed first, so that a failure leaves no unreferenced file behind.
    pub fn remove(&self, name: &str) -> Result<(), CliError> {
        self.remove_files(&self.get(name)?)?;
        let mut profiles = self.load()?;
        profiles.profiles.remove(name);
        profiles.current = profiles.current.filter(|current| current != name);
        self.save(&profiles)
    }

    /// Returns the profile called `name`.
    pub fn get(&self, name: &str) -> Result<Profile, CliError> {
        let mut profiles = self.load()?.profiles;
        let known: Vec<_> = profiles.keys().cloned().collect();
        profiles.remove(name).ok_or_else(|| {
            let known = match known.as_slice() {
                [] => "create one with `argosy profile add`".to_owned(),
                known => format!("available profiles: {}", known.join(", ")),
            };
            CliError::usage(format!("profile `{name}` not found")).with_hint(known)
        })
    }

    /// Returns the CA file or fingerprint that `profile` trusts.
    pub fn trust(&self, profile: &Profile) -> Result<TrustSource, CliError> {
        match (&profile.ca_fingerprint, &profile.ca_file, profile.ca_system) {
            (None, None, true) => Ok(TrustSource::System),
            (Some(text), None, false) => Fingerprint::parse(text)
                .map(TrustSource::Pin)
                .ok_or_else(|| CliError::failed(format!("the profile's ca_fingerprint `{text}` is invalid"))),
            (None, Some(file), false) => Ok(TrustSource::File(self.path(file))),
            _ => Err(CliError::failed(
                "the profile must have exactly one of ca_fingerprint, ca_file and ca_system; recreate it with `argosy \
                     profile add`",
            )),
        }
    }

    /// Stores or removes the session of the profile `name`.
    pub fn set_session(&self, name: &str, token: Option<&str>) -> Result<(), CliError> {
        let file = PathBuf::from(format!("{name}.session"));
        match token {
            Some(token) => self.write(&file, token.as_bytes())?,
            None => self.remove_files(&Profile {
                session_file: Some(file.clone()),
                ..Profile::default()
            })?,
        }
        let mut profiles = self.load()?;
        if let Some(profile) = profiles.profiles.get_mut(name) {
            profile.session_file = token.map(|_| file);
        }
        self.save(&profiles)
    }

    /// Returns the session of `profile`, if it has one.
    pub fn session(&self, profile: &Profile) -> Result<Option<Zeroizing<String>>, CliError> {
        let file = profile.session_file.as_ref().filter(|file| self.path(file).exists());
        file.map(|file| self.read_token(file)).transpose()
    }

    fn read_token(&self, file: &Path) -> Result<Zeroizing<String>, CliError> {
        let path = self.path(file);
        #[cfg(unix)]
        ensure_private(&path)?;
        input::read_token_file(&path)
    }

    /// Returns the session or else the token of `profile`, or `None` if it has neither.
    pub fn token(&self, profile: &Profile) -> Result<Option<Zeroizing<String>>, CliError> {
        if let Some(session) = self.session(profile)? {
            return Ok(Some(session));
        }
        if let Some(file) = &profile.token_file {
            return self.read_token(file).map(Some);
        }
        if let Some(variable) = &profile.token_env {
            let token = std::env::var(variable).unwrap_or_default();
            if token.trim().is_empty() {
                let message =
                    format!("the profile reads its token from the environment variable {variable}, which is not set");
                return Err(CliError::usage(message));
            }
            return Ok(Some(Zeroizing::new(token.trim().to_owned())));
        }
        match profile.token_command.as_deref() {
            Some([program, arguments @ ..]) => run_token_command(program, arguments).map(Some),
            _ => Ok(None),
        }
    }

    fn path(&self, file: &Path) -> PathBuf {
        self.dir.join(file)
    }
}

/// Runs a token command and returns the first line of its output.
fn run_token_command(program: &str, arguments: &[String]) -> Result<Zeroizing<String>, CliError> {
    let failed = |reason: String| CliError::failed(format!("the token command `{program}` {reason}"));
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| failed("could not be started".to_owned()).with_source(error))?;
    let stdout = Zeroizing::new(output.stdout);
    if !output.status.success() {
        return Err(failed(format!("failed ({})", output.status)));
    }
    let text = Zeroizing::new(argosy_util::text::decode_text(&stdout).unwrap_or_default());
    match text.lines().next().map(str::trim) {
        Some(token) if !token.is_empty() => Ok(Zeroizing::new(token.to_owned())),
        _ => Err(failed("printed no token".to_owned())),
    }
}

/// Rejects a file that other users can access, or that is owned by a user other than the caller or root.
#[cfg(unix)]
fn ensure_private(path: &Path) -> Result<(), CliError> {
    let failed = |reason: String| CliError::failed(format!("cannot use {}: {reason}", path.display()));
    let metadata =
        std::fs::metadata(path).map_err(|error| failed("failed to read its metadata".to_owned()).with_source(error))?;
    let mode = metadata.mode() & 0o777;
    let euid = rustix::process::geteuid().as_raw();
    if mode & 0o077 != 0 {
        return Err(failed(format!("it is accessible by other users (mode {mode:04o})"))
            .with_hint("run `chmod 600` on it, and rotate the token if it may have been exposed"));
    }
    if metadata.uid() != euid && metadata.uid() != 0 {
        return Err(failed(format!("it is owned by another user (UID {})", metadata.uid())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn store(dir: &Path) -> ProfileStore {
        let home = dir.as_os_str().to_owned();
        ProfileStore::from_env(|name| (name == "HOME").then(|| home.clone())).unwrap()
    }

    #[test]
    fn profiles_round_trip_and_must_be_private() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        assert_eq!(store.load().unwrap(), Profiles::default());
        let profile = Profile {
            servers: vec!["https://a:1".to_owned(), "https://b:1".to_owned()],
            ca_fingerprint: Some(format!("sha256:{}", "00".repeat(32))),
            token_file: Some("prod.token".into()),
            ..Profile::default()
        };
        let profiles = Profiles {
            current: Some("prod".to_owned()),
            profiles: BTreeMap::from([("prod".to_owned(), profile.clone())]),
        };
        store.save(&profiles).unwrap();
        store.write(Path::new("prod.token"), b"argosy_x\n").unwrap();
        assert_eq!(store.load().unwrap(), profiles);
        assert_eq!(*store.token(&profile).unwrap().unwrap(), "argosy_x");
        for name in [FILE_NAME, "prod.token"] {
            let path = dir.path().join(".config/argosy").join(name);
            assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        }
        assert!(store.load().unwrap_err().hint.unwrap().contains("chmod 600"));
        assert!(store.token(&profile).unwrap_err().hint.unwrap().contains("chmod 600"));
        store.remove_files(&profile).unwrap();
        assert!(!dir.path().join(".config/argosy/prod.token").exists());
    }

    #[test]
    fn keeps_profile_if_token_removal_fails() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let profile = Profile {
            token_file: Some("prod.token".into()),
            ..Profile::default()
        };
        let profiles = Profiles {
            current: Some("prod".to_owned()),
            profiles: BTreeMap::from([("prod".to_owned(), profile)]),
        };
        store.save(&profiles).unwrap();
        let token = dir.path().join(".config/argosy/prod.token");
        // `remove_file` fails on a directory, even for root.
        std::fs::create_dir(&token).unwrap();
        assert!(store.remove("prod").unwrap_err().message.contains("prod.token"));
        assert_eq!(store.load().unwrap(), profiles);
        std::fs::remove_dir(&token).unwrap();
        store.remove("prod").unwrap();
        assert_eq!(store.load().unwrap(), Profiles::default());
    }

    #[test]
    #[ignore = "needs coreutils"]
    fn reads_token_from_command_or_environment() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let by_command = |argv: &[&str]| {
            let command = argv.iter().map(|arg| (*arg).to_owned()).collect();
            let profile = Profile {
                token_command: Some(command),
                ..Profile::default()
            };
            store.token(&profile).map(|token| token.unwrap().to_string()).ok()
        };
        assert_eq!(by_command(&["printf", " argosy_y \nmore"]).as_deref(), Some("argosy_y"));
        assert_eq!(by_command(&["false"]), None);
        assert_eq!(by_command(&["true"]), None);
        assert_eq!(by_command(&["/no/such/program"]), None);
        let profile = Profile {
            token_env: Some("ARGOSY_NO_SUCH_VARIABLE".to_owned()),
            ..Profile::default()
        };
        assert!(
            store
                .token(&profile)
                .unwrap_err()
                .message
                .contains("ARGOSY_NO_SUCH_VARIABLE")
        );
        assert_eq!(store.token(&Profile::default()).unwrap(), None);
        assert!(store.get("x").unwrap_err().hint.unwrap().contains("profile add"));
    }
}
