//! Finds the PAM modules that may restrict logins. See pam.conf(5).

use std::collections::BTreeSet;
use std::path::Path;

use crate::model::is_listed;
use crate::{read_source, under};

/// The modules in the default stacks of distributions, which check the password or set up the session.
const STANDARD_MODULES: &str = "pam_unix pam_deny pam_permit pam_env pam_nologin pam_selinux pam_sepermit pam_loginuid \
    pam_keyinit pam_motd pam_mail pam_limits pam_umask pam_systemd* pam_namespace pam_lastlog* pam_faildelay pam_faillock \
    pam_tally* pam_localuser pam_usertype pam_sss pam_ldap pam_krb5 pam_winbind pam_mkhomedir pam_oddjob_mkhomedir pam_cap";

/// Returns a setting and advice for each other module of `service` and of the files that it includes.
pub fn restrictions(root: &Path, service: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut pending = vec![service.to_owned()];

    while let Some(name) = pending.pop() {
        let file = Path::new("/etc/pam.d").join(&name).display().to_string();
        let path = under(root, &file);
        if !seen.insert(file.clone()) || name == service && !path.exists() {
            continue;
        }

        let text = match read_source(&path) {
            Ok(text) => text.replace("\\\n", " "),
            Err(error) => {
                found.push(("UsePAM".to_owned(), error.message));
                continue;
            }
        };

        for line in text.lines() {
            let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
            match words[..] {
                ["password" | "-password", ..] | [_, "optional", ..] => {}
                ["@include", other] | [_, "include" | "substack", other] => pending.push(other.to_owned()),
                _ => {
                    let advice = format!("this PAM module may restrict logins; check {file}");
                    found.extend(restricting_module(&words).map(|module| (module.to_owned(), advice)));
                }
            }
        }
    }

    found
}

fn restricting_module<'a>(words: &[&'a str]) -> Option<&'a str> {
    let mut words = words.iter();
    let module = words.find_map(|word| word.strip_suffix(".so"))?.rsplit('/').next()?;
    let arguments: Vec<_> = words
        .copied()
        .filter(|word| !word.starts_with("quiet") && *word != "use_uid")
        .collect();
    // Red Hat's default stack tells system users and other services apart.
    let is_default_test = module == "pam_succeed_if"
        && arguments
            .chunks(3)
            .all(|test| matches!(test, ["service", _, _] | ["uid", "<" | ">=", "500" | "1000"]));
    (!is_default_test && !is_listed(STANDARD_MODULES, module)).then_some(module)
}
