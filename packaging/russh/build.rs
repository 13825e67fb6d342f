//! Copies the source of russh from Cargo's cache to `OUT_DIR`, and patches the copy.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use serde_json::Value;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The start of the match arm in `Session::process_packet` before which [`SERVICE_ARM`] is inserted.
const AUTH_ARM: &str = "(EncryptedState::WaitingAuthRequest(_), Some((&msg::USERAUTH_REQUEST, r)))";
/// Accepts a repeated service request. The state is kept, so the count of failed attempts is not reset.
const SERVICE_ARM: &str = r#"
    (EncryptedState::WaitingAuthRequest(_), Some((&msg::SERVICE_REQUEST, r))) => {
        let mut r = map_err!(Decoder::new(r))?;
        let request = map_err!(String::decode(&mut r))?;
        map_err!(ensure_end(&r))?;
        if request == "ssh-userauth" {
            server_accept_service(self.common.config.methods.clone(), &mut enc.write)?;
        }
        Ok(())
    }
"#;

/// The match arm for a global request before which [`PROOF_ARM`] is inserted.
const FORWARD_ARM: &str = r#""cancel-tcpip-forward" => {"#;
/// Passes a request for proofs of host keys to [`PROOF_CALLBACK`].
const PROOF_ARM: &str = "
    crate::host_keys::PROOF_REQUEST if self.common.wants_reply => {
        let mut keys = Vec::new();
        while !r.is_finished() {
            keys.push(map_err!(Vec::<u8>::decode(r))?);
        }
        let challenge = self.host_key_challenge()?;
        match handler.prove_host_keys(&keys, challenge).await {
            Some(proofs) => self.send_host_key_proofs(&proofs)?,
            None => self.request_failure(),
        }
        Ok(())
    }
";
/// A method for the server's `Handler`.
const PROOF_CALLBACK: &str = "
    fn prove_host_keys(
        &mut self,
        _keys: &[Vec<u8>],
        _challenge: crate::host_keys::Challenge,
    ) -> impl Future<Output = Option<Vec<Vec<u8>>>> + Send {
        async { None }
    }
";

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=Cargo.toml");
    let metadata = metadata()?;
    let package = find(&metadata["packages"], "name", &"russh".into())?;
    let resolved = find(&metadata["resolve"]["nodes"], "id", &package["id"])?;
    for feature in resolved["features"].as_array().into_iter().flatten() {
        println!("cargo::rustc-cfg=feature={feature}");
    }

    let manifest = Path::new(package["manifest_path"].as_str().ok_or("russh has no manifest")?);
    let copy = PathBuf::from(env::var("OUT_DIR")?).join("src");
    copy_folder(&manifest.with_file_name("src"), &copy)?;
    insert_before(&copy.join("server/encrypted.rs"), AUTH_ARM, SERVICE_ARM)?;
    add_host_key_proofs(&copy)?;

    replace(
        &copy.join("cipher/mod.rs"),
        "buffer.buffer.resize(buffer.len + 4, 0)",
        "crate::resize(&mut buffer.buffer, buffer.len + 4)",
    )
}

/// Connects `host_keys.rs`, which needs to know the negotiated algorithm of the host key.
fn add_host_key_proofs(copy: &Path) -> Result<()> {
    insert_before(&copy.join("server/encrypted.rs"), FORWARD_ARM, PROOF_ARM)?;
    insert_before(
        &copy.join("server/mod.rs"),
        "type Error: From<crate::Error> + Send;",
        PROOF_CALLBACK,
    )?;
    let session = copy.join("session.rs");
    insert_before(
        &session,
        "pub rekey_wanted: bool,",
        "pub host_key_algorithm: ssh_key::Algorithm,",
    )?;
    insert_before(
        &session,
        "key: newkeys.key,",
        "host_key_algorithm: newkeys.names.key.clone(),",
    )?;
    insert_before(
        &session,
        "enc.key = newkeys.key;",
        "enc.host_key_algorithm = newkeys.names.key.clone();",
    )
}

fn insert_before(file: &Path, anchor: &str, text: &str) -> Result<()> {
    replace(file, anchor, &format!("{text}{anchor}"))
}

/// Replaces `old`, which must occur exactly once in the file.
fn replace(file: &Path, old: &str, new: &str) -> Result<()> {
    let source = fs::read_to_string(file)?;
    if source.matches(old).count() != 1 {
        return Err(format!("cannot patch {}; see packaging/russh/README.md", file.display()).into());
    }
    Ok(fs::write(file, source.replace(old, new))?)
}

/// Runs `cargo metadata`, which downloads russh if necessary and checks it against `Cargo.lock`.
fn metadata() -> Result<Value> {
    let output = Command::new(env::var("CARGO")?)
        .args(["metadata", "--format-version=1", "--locked", "--features=upstream"])
        .args(["--filter-platform", &env::var("TARGET")?])
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err("cannot get the source of russh; to build offline, run `cargo fetch` first".into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Returns the element of `list` whose `field` is `value`.
fn find<'a>(list: &'a Value, field: &str, value: &Value) -> Result<&'a Value> {
    let found = list.as_array().into_iter().flatten().find(|item| item[field] == *value);
    Ok(found.ok_or_else(|| format!("`cargo metadata` does not list {value}"))?)
}

fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            // `fs::copy` would keep the mode of a read-only cache, and the patch could not be written.
            fs::write(target, fs::read(entry.path())?)?;
        }
    }
    Ok(())
}
