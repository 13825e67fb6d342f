//! Reads the users of an OpenSSH server: `passwd`, `shadow`, `group`, `sshd_config` and the authorized keys.

mod config;
mod modes;
mod pam;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use argosy_cli::error::CliError;
use argosy_cli::input;
use argosy_crypto::keys::split_options;
use argosy_model::catalog::{CredentialKind, Operation, Operations, RequiredAuth};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;

use self::config::{Directive, matches, matches_list};
use self::modes::{Scan, SharedListings};
use super::model::{Account, AddressRule, Effect, Import, is_listed, items, may_restrict, parse_time};
use super::rules::Rule;
use super::{read_source, under};

const NOBODY_UID: u32 = 65_534;
const MILLIS_PER_DAY: i64 = 86_400_000;
/// The keywords that determine who can log in and what they can reach.
const EVALUATED: &str = "AllowUsers AllowGroups DenyUsers DenyGroups AuthenticationMethods PasswordAuthentication \
    PubkeyAuthentication AuthorizedKeysFile ChrootDirectory ForceCommand Subsystem StrictModes UsePAM HostKey \
    RevokedKeys RefuseConnection MaxSessions PubkeyAuthOptions PAMServiceName";
/// Shells that let a user run `scp` and `sftp-server`.
const SHELLS: [&str; 10] = ["", "sh", "ash", "bash", "dash", "zsh", "ksh", "csh", "tcsh", "fish"];
/// The other keywords, in lower case, including obsolete ones and those that distributions add. They configure the
/// connection, shells and further ways to log in.
const NOT_RESTRICTING: &str = "acceptenv addressfamily allowagentforwarding allowstreamlocalforwarding allowtcpforwarding \
    authorizedkeyscommand* authorizedkeysfile2 authorizedprincipals* banner casignaturealgorithms \
    challengeresponseauthentication channeltimeout ciphers clientalive* compression debianbanner disableforwarding \
    exposeauthinfo fingerprinthash gatewayports gssapi* hostbased* hostcertificate hostkeyagent hostkeyalgorithms \
    ignorerhosts ignoreuserknownhosts ipqos kbdinteractiveauthentication keepalive kerberos* kexalgorithms \
    keyregenerationinterval listenaddress logingracetime loglevel logverbose macs maxauthtries maxstartups modulifile \
    permitemptypasswords permitlisten permitopen permitrootlogin permittty permittunnel permituserenvironment permituserrc \
    persource* pidfile port printlastlog printmotd protocol pubkeyaccepted* rdomain rekeylimit requiredrsasize rhosts* \
    rsaauthentication rsaminsize securitykeyprovider serverkeybits setenv showpatchlevel sshdauthpath sshdsessionpath \
    streamlocalbind* syslogfacility tcpkeepalive trustedusercakeys unusedconnectiontimeout useblacklist useblocklist \
    usedns uselogin useprivilegeseparation versionaddendum x11* xauthlocation";
/// The evaluated keywords that take `yes` or `no`, in lower case.
const SWITCHES: &str = "passwordauthentication pubkeyauthentication strictmodes usepam refuseconnection";

/// A line of `passwd`, with the user's groups and the directives that apply to the user.
struct User<'a> {
    name: &'a str,
    uid: u32,
    home: &'a str,
    shell: &'a str,
    gids: Vec<u32>,
    groups: Vec<&'a str>,
    /// Those of `Match` blocks come first, because the first value of a keyword is used.
    directives: Vec<&'a Directive>,
}

impl User<'_> {
    fn arguments(&self, keyword: &str) -> Option<&[String]> {
        self.directives
            .iter()
            .find(|directive| directive.is(keyword))
            .map(|directive| &directive.arguments[..])
    }

    fn value(&self, keyword: &str) -> Option<&str> {
        self.arguments(keyword)?
            .first()
            .map(String::as_str)
            .filter(|value| !value.eq_ignore_ascii_case("none"))
    }

    fn flag(&self, keyword: &str, default: bool) -> bool {
        self.value(keyword)
            .map_or(default, |value| value.eq_ignore_ascii_case("yes"))
    }

    /// Replaces the tokens of a path.
    fn expand(&self, text: &str) -> String {
        let expand = |part: &str| {
            part.replace("%u", self.name)
                .replace("%U", &self.uid.to_string())
                .replace("%h", self.home)
        };
        text.split("%%").map(expand).collect::<Vec<_>>().join("%")
    }

    /// Replaces the tokens in the start directory of sftp-server(8), which differ from those of `sshd_config`.
    fn expand_start(&self, text: &str) -> String {
        let text = text
            .strip_prefix('~')
            .map_or(text.to_owned(), |rest| format!("%d{rest}"));
        let expand = |part: &str| part.replace("%u", self.name).replace("%d", self.home);
        text.split("%%").map(expand).collect::<Vec<_>>().join("%")
    }
}

fn is_evaluated(directive: &Directive) -> bool {
    EVALUATED.split_whitespace().any(|keyword| directive.is(keyword))
}

/// Splits the lines of a file such as `passwd` into their fields.
fn records(text: &str) -> impl Iterator<Item = Vec<&str>> {
    items(text, &['\n'])
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split(':').collect())
}

pub fn read(root: &Path, min_uid: u32) -> Result<Import, CliError> {
    let [passwd, shadow, group] =
        ["/etc/passwd", "/etc/shadow", "/etc/group"].map(|file| read_source(&under(root, file)));
    let passwd = passwd?;
    let shadow = shadow?;
    let group = group?;
    let mut directives = Vec::new();
    config::parse(root, &under(root, "/etc/ssh/sshd_config"), &[], 0, &mut directives)?;
    directives.sort_by_key(Directive::is_global);
    let mut import = Import::default();
    add_server(&mut import, root, &directives);
    let mut pam_modules = BTreeMap::new();

    let shadow: BTreeMap<_, _> = records(&shadow).map(|fields| (fields[0], fields)).collect();
    let mut group_names = BTreeMap::<u32, Vec<&str>>::new();
    let mut memberships = BTreeMap::<&str, Vec<u32>>::new();
    for fields in records(&group) {
        // Lines that start with a sign refer to NIS.
        if fields[0].starts_with(['+', '-']) {
            continue;
        }
        let malformed = || {
            CliError::failed(format!("the line of `{}` in /etc/group is malformed", fields[0]))
                .with_hint("correct it, because a group can restrict its members")
        };
        let (name, gid, members) = match fields[..] {
            [name, _, gid] => (name, gid, ""),
            [name, _, gid, members] => (name, gid, members),
            _ => return Err(malformed()),
        };
        let gid = gid.parse().map_err(|_| malformed())?;
        group_names.entry(gid).or_default().push(name);
        items(members, &[',']).for_each(|member| memberships.entry(member).or_default().push(gid));
    }
    let mut shared = SharedListings::new();
    for fields in records(&passwd) {
        let parsed = match fields[..] {
            [name, hash, uid, gid, gecos, home, shell] => uid
                .parse::<u32>()
                .ok()
                .zip(gid.parse::<u32>().ok())
                .map(|ids| (name, hash, ids, gecos, home, shell)),
            _ => None,
        };
        let Some((name, hash, (uid, gid), gecos, home, shell)) = parsed else {
            import.report(
                Effect::Skipped,
                format!("user {}", fields[0]),
                "passwd",
                "the line is malformed",
            );
            continue;
        };
        if uid < min_uid || uid == NOBODY_UID {
            import.report(
                Effect::Skipped,
                format!("user {name}"),
                "uid",
                "is a system user; see --min-uid",
            );
            continue;
        }
        let gids: Vec<_> = [gid]
            .into_iter()
            .chain(memberships.get(name).into_iter().flatten().copied())
            .collect();
        let groups: Vec<_> = gids
            .iter()
            .filter_map(|gid| group_names.get(gid))
            .flatten()
            .copied()
            .collect();
        let mut account = Account::new(name);
        check_directives(&mut account, &directives, &groups);
        let directives = select_directives(&mut account, &directives, &groups);
        let user = User {
            name,
            uid,
            home,
            shell,
            gids,
            groups,
            directives,
        };
        if let Err(keyword) = check_lists(&mut account, &user) {
            import.report(
                Effect::Skipped,
                format!("user {name}"),
                keyword,
                "does not let the user log in",
            );
            continue;
        }
        account.description = gecos.trim_end_matches(',').to_owned();
        account.groups = user
            .groups
            .iter()
            .filter(|group| **group != name)
            .map(|group| (*group).to_owned())
            .collect();
        import
            .groups
            .extend(account.groups.iter().map(|group| (group.clone(), String::new())));
        account.locked_credentials = vec![CredentialKind::Keys, CredentialKind::Tokens];
        let shadowed = if hash == "x" { shadow.get(name) } else { None };
        add_password(&mut account, &user, shadowed.map_or(&[name, hash][..], Vec::as_slice));
        add_methods(&mut account, &user);
        add_keys(&mut account, &user, root);
        add_folder(&mut account, &user, root, &mut shared);
        if user.flag("UsePAM", false) {
            let service = user.value("PAMServiceName").unwrap_or("sshd");
            let modules = pam_modules
                .entry(service.to_owned())
                .or_insert_with(|| pam::restrictions(root, service));
            for (setting, advice) in modules.iter() {
                account.report(Effect::Disabled, setting, advice);
            }
        }
        import.accounts.push(account);
    }
    Ok(import)
}

/// Adds the host keys, and reports the keywords that are not evaluated.
fn add_server(import: &mut Import, root: &Path, directives: &[Directive]) {
    let configured = directives
        .iter()
        .filter(|directive| directive.is("HostKey"))
        .flat_map(|directive| &directive.arguments);
    let mut files: Vec<_> = configured.map(|file| under(root, file)).collect();
    if files.is_empty() {
        files.extend(["ed25519", "ecdsa", "rsa"].map(|kind| under(root, &format!("/etc/ssh/ssh_host_{kind}_key"))));
        files.retain(|file| file.exists());
    }
    files.iter().for_each(|file| import.add_host_key_file(file));
    for directive in directives.iter().filter(|directive| !is_evaluated(directive)) {
        let advice = "is not converted; configure the service if it has an equivalent";
        import.report(Effect::Skipped, &directive.keyword, "sshd_config", advice);
    }
    let advice = "accounts can use every service, not only SSH; limit the others with `argosy service set NAME --account none --group GROUP`";
    import.report(Effect::Note, "server", "protocols", advice);
}

/// Disables the account for the unknown keywords and values that may apply to it.
fn check_directives(account: &mut Account, directives: &[Directive], groups: &[&str]) {
    for directive in directives {
        if directive.applies_to(&account.name, groups) == Some(false) {
            continue;
        }
        let keyword = directive.keyword.to_lowercase();
        let value = directive.arguments.join(" ").to_lowercase();
        if is_listed(SWITCHES, &keyword) && !is_listed("yes no", &value) {
            account.unknown_value(&directive.keyword, value);
        } else if !is_evaluated(directive) && !is_listed(NOT_RESTRICTING, &keyword) && may_restrict(&keyword, &value) {
            account.unsupported(&directive.keyword);
        }
    }
}

/// Returns the directives that apply to the account. A `Match` on the connection cannot be expressed, so its stricter
/// outcome is used where that is known.
fn select_directives<'a>(account: &mut Account, directives: &'a [Directive], groups: &[&str]) -> Vec<&'a Directive> {
    let mut selected = Vec::new();
    for directive in directives.iter().filter(|directive| is_evaluated(directive)) {
        let keyword = &directive.keyword;
        match directive.applies_to(&account.name, groups) {
            Some(true) => selected.push(directive),
            Some(false) => {}
            None if directive.is("PasswordAuthentication") || directive.is("PubkeyAuthentication") => {
                selected.extend((directive.arguments != ["yes"]).then_some(directive));
                let advice =
                    format!("{keyword} depends on the connection, and the stricter value is used; see --required-auth");
                account.report(Effect::Narrowed, "Match", advice);
            }
            None => account.report(
                Effect::Disabled,
                "Match",
                format!("{keyword} depends on the connection; review the account"),
            ),
        }
    }
    selected
}

/// Applies the lists of allowed and denied users and groups. Returns the keyword that rejects the user.
fn check_lists(account: &mut Account, user: &User<'_>) -> Result<(), &'static str> {
    // The global lists and those of `Match` blocks must both pass.
    for is_global in [true, false] {
        let list = |keyword: &str| -> Vec<&str> {
            let directives = user
                .directives
                .iter()
                .filter(|directive| directive.is(keyword) && directive.is_global() == is_global);
            directives
                .flat_map(|directive| &directive.arguments)
                .map(String::as_str)
                .collect()
        };

        for (keyword, allow) in [("DenyGroups", false), ("AllowGroups", true)] {
            let patterns = list(keyword);
            let is_member = patterns
                .iter()
                .any(|pattern| user.groups.iter().any(|group| matches(pattern, group)));
            if !patterns.is_empty() && is_member != allow {
                return Err(keyword);
            }
        }

        for (keyword, allow) in [("DenyUsers", false), ("AllowUsers", true)] {
            let patterns = list(keyword);
            let entries = patterns
                .iter()
                .map(|pattern| pattern.rsplit_once('@').unwrap_or((pattern, "*")));
            let hosts: Vec<_> = entries
                .filter(|(name, _)| matches(name, user.name))
                .map(|(_, hosts)| hosts)
                .collect();
            match (allow, hosts.contains(&"*")) {
                (true, _) if hosts.is_empty() && !patterns.is_empty() => return Err(keyword),
                (false, true) => return Err(keyword),
                (_, false) if !hosts.is_empty() => {
                    let mut filter = host_filter(account, keyword, &hosts.join(","), allow);
                    filter.extend(AddressRule::everywhere(!allow));
                    account.restrict_networks(&filter);
                }
                _ => {}
            }
        }
    }

    if user.flag("RefuseConnection", false) || user.value("MaxSessions") == Some("0") {
        Err("RefuseConnection or MaxSessions")
    } else {
        Ok(())
    }
}

/// Converts a list of host patterns, whose matches are allowed or denied, to a filter in which denials come first.
fn host_filter(account: &mut Account, setting: &str, patterns: &str, allow: bool) -> Vec<AddressRule> {
    let mut filter = Vec::new();
    for pattern in items(patterns, &[',']) {
        let (pattern, allow) = pattern
            .strip_prefix('!')
            .map_or((pattern, allow), |pattern| (pattern, !allow));
        let fixed: Vec<_> = pattern.trim_end_matches(".*").split('.').collect();
        if pattern == "*" {
            filter.extend(AddressRule::everywhere(allow));
        } else if pattern.ends_with(".*") && fixed.len() < 4 {
            let network = format!(
                "{}{}/{}",
                fixed.join("."),
                ".0".repeat(4 - fixed.len()),
                8 * fixed.len()
            );
            filter.extend(account.address_rule(setting, allow, &network));
        } else {
            filter.extend(account.address_rule(setting, allow, pattern));
        }
    }
    filter.sort_by_key(|rule| rule.allow);
    filter
}

/// Applies the fields of a line of `shadow`. See shadow(5).
fn add_password(account: &mut Account, user: &User<'_>, fields: &[&str]) {
    let is_number = |field: &&str| field.is_empty() || field.parse::<i64>().is_ok();
    if !fields.iter().skip(2).all(is_number) || fields.iter().skip(9).any(|field| !field.is_empty()) {
        account.report(
            Effect::Disabled,
            "shadow",
            "the line has an unknown field or value; correct it",
        );
    }

    let days = |index: usize| fields.get(index)?.parse::<i64>().ok().filter(|days| *days >= 0);
    account.expires_at = days(7).map(|days| UnixMillis(days.saturating_mul(MILLIS_PER_DAY)));

    let hash = fields.get(1).copied().unwrap_or_default();
    // Without PAM, a locked password also prevents logins with a key.
    account.disabled = hash.starts_with('!') && !user.flag("UsePAM", false);
    if hash.is_empty() || hash == "x" || hash.starts_with(['!', '*']) {
        return;
    }

    account.set_hash(hash);
    if days(2) == Some(0) {
        account.set("password_must_change", true);
    } else if days(2).is_some() && days(4).is_some_and(|days| days < 10_000) {
        let advice = "use `argosy settings set --password-max-age`";
        account.report(Effect::Disabled, "password-aging", advice);
    }
}

fn add_methods(account: &mut Account, user: &User<'_>) {
    let password = user.flag("PasswordAuthentication", true);
    let key = user.flag("PubkeyAuthentication", true);
    let lists = user
        .arguments("AuthenticationMethods")
        .filter(|lists| *lists != ["any"]);
    let allows = |methods: &[&str]| {
        let is_same = |list: &String| {
            let required: Vec<_> = list.split(',').collect();
            required.len() == methods.len() && methods.iter().all(|method| required.contains(method))
        };
        lists.is_none_or(|lists| lists.iter().any(is_same))
    };

    let both = password && key && allows(&["password", "publickey"]);
    account.set_methods(
        "AuthenticationMethods",
        password && allows(&["password"]),
        key && allows(&["publickey"]),
        both,
    );

    for keyword in ["RevokedKeys", "PubkeyAuthOptions"]
        .into_iter()
        .filter(|keyword| key && user.value(keyword).is_some())
    {
        account.report(
            Effect::Disabled,
            keyword,
            "is not evaluated; remove the keys that it rejects",
        );
    }
}

/// Adds the authorized keys. Argosy restricts networks per account, so `from` can be kept only if it is the same for all
/// credentials.
fn add_keys(account: &mut Account, user: &User<'_>, root: &Path) {
    const SETTING: &str = "authorized_keys";
    let defaults = [".ssh/authorized_keys".to_owned(), ".ssh/authorized_keys2".to_owned()];
    let home = under(root, user.home);

    let mut restricted = Vec::new();
    for file in user
        .arguments("AuthorizedKeysFile")
        .unwrap_or(&defaults)
        .iter()
        .filter(|file| *file != "none")
    {
        let file = user.expand(file);
        let path = if file.starts_with('/') {
            under(root, &file)
        } else {
            home.join(&file)
        };

        if path
            .symlink_metadata()
            .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
        {
            continue;
        }

        let top = if path.starts_with(&home) { &home } else { root };
        let is_protected = |path: &Path| {
            path.metadata()
                .is_ok_and(|found| [0, user.uid].contains(&found.uid()) && found.mode() & 0o022 == 0)
        };
        let is_trusted = !user.flag("StrictModes", true)
            || path
                .ancestors()
                .take_while(|path| path.starts_with(top))
                .all(is_protected);
        let Some(text) = (is_trusted && path.is_file())
            .then(|| input::read_text(&path).ok())
            .flatten()
        else {
            account.report(
                Effect::Narrowed,
                SETTING,
                format!("{file} is unreadable, or writable by others (StrictModes)"),
            );
            continue;
        };

        for line in items(&text, &['\n']).filter(|line| !line.starts_with('#')) {
            match take_options(&line.replace('\t', " ")) {
                (key, None, expires_at) => account.add_keys(SETTING, &key, expires_at),
                (key, Some(from), expires_at) => restricted.push((key, from, expires_at)),
            }
        }
    }

    let password_suffices =
        account.password.is_some() && [RequiredAuth::Any, RequiredAuth::Password].contains(&account.required_auth);
    let common = if account.keys.is_empty() && !password_suffices {
        restricted.first().map(|(_, from, _)| from)
    } else {
        None
    };
    if let Some(from) = common {
        let filter = host_filter(account, "from", from, true);
        account.restrict_networks(&filter);
    }

    for (key, from, expires_at) in &restricted {
        if Some(from) == common {
            account.add_keys(SETTING, key, *expires_at);
        } else {
            let advice = format!(
                "a key for {from} is left out, because other credentials work elsewhere; give it its own account"
            );
            account.report(Effect::Narrowed, "from", advice);
        }
    }
}

/// Removes the options that can be converted from a line of `authorized_keys`. Returns the rest of the line, `from` and
/// the expiry. The key is rejected later if a restricting option remains.
fn take_options(line: &str) -> (String, Option<String>, Option<UnixMillis>) {
    let (options, key) = split_options(line);
    if !options.iter().any(|option| option.contains('=')) {
        return (line.to_owned(), None, None);
    }
    let mut remaining = Vec::new();
    let mut from = None;
    let mut expires_at = None;
    for option in options {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let value = value.trim_matches('"');
        match name.to_lowercase().as_str() {
            "from" if from.is_none() => from = Some(value.to_owned()),
            "command" if is_sftp_server(value) => {}
            "expiry-time" if expires_at.is_none() && parse_expiry(value).is_some() => expires_at = parse_expiry(value),
            _ => remaining.push(option),
        }
    }
    (format!("{} {key}", remaining.join(",")), from, expires_at)
}

/// Parses `YYYYMMDD[HHMM[SS]][Z]`.
fn parse_expiry(text: &str) -> Option<UnixMillis> {
    let (digits, zone) = text.strip_suffix('Z').map_or((text, ""), |digits| (digits, "Z"));
    let (date, time) = digits.split_at_checked(8)?;
    parse_time(&format!("{date}T{time:0<6}{zone}"))
}

fn is_sftp_server(program: &str) -> bool {
    program == "internal-sftp" || program.ends_with("/sftp-server") && !program.contains(' ')
}

/// The options of a user's SFTP server.
struct ServerOptions {
    operations: Operations,
    /// The argument of `-d`, with its tokens replaced.
    start: Option<String>,
}

fn server_options(account: &mut Account, user: &User<'_>) -> ServerOptions {
    let mut operations = Operations::FULL_ACCESS;
    let mut start = None;

    let mut subsystems = user.directives.iter().filter(|directive| directive.is("Subsystem"));
    let subsystem =
        subsystems.find_map(|directive| directive.arguments.split_first().filter(|(name, _)| *name == "sftp"));
    let (setting, command) = match user.value("ForceCommand") {
        Some(_) => ("ForceCommand", user.arguments("ForceCommand").unwrap_or_default()),
        None => ("Subsystem", subsystem.map_or(&[][..], |(_, command)| command)),
    };

    let mut words = command.iter().flat_map(|word| word.split_whitespace());
    let program = words.next();
    let has_shell = matches_list(SHELLS.into_iter(), &[user.shell.rsplit('/').next().unwrap_or_default()]);
    if program != Some("internal-sftp") && !has_shell {
        account.report(Effect::Disabled, "shell", "the shell may not allow file access");
    }

    if program.is_some_and(|program| !is_sftp_server(program)) {
        account.report(
            Effect::Disabled,
            setting,
            "runs another program than the SFTP server; check what it allows",
        );
        return ServerOptions { operations, start };
    }

    while let Some(word) = words.next() {
        match word.get(..2) {
            _ if word == "-R" => operations = [Operation::Read, Operation::List].into_iter().collect(),
            _ if word == "-e" => {}
            Some(option @ ("-l" | "-f" | "-u" | "-d")) => {
                let value = if word == option { words.next() } else { word.get(2..) };
                if option == "-d" {
                    start = value.map(|value| user.expand_start(value));
                }
            }
            _ => account.report(
                Effect::Disabled,
                setting,
                format!("`{word}` is not converted; limit the grants instead"),
            ),
        }
    }

    ServerOptions { operations, start }
}

/// Sets the start folder. sshd changes to the home directory, and the SFTP server from there to `start`. Both ignore a
/// directory that does not exist. `top` is the location of the account's `/`.
fn add_start_folder(account: &mut Account, user: &User<'_>, top: &Path, start: Option<&str>) {
    let prefix = if user.value("ChrootDirectory").is_some() {
        "/"
    } else {
        user.home
    };

    let find = |base: &str, directory: &str| {
        let path = VirtualPath::resolve(&VirtualPath::parse(base.as_bytes()).ok()?, directory.as_bytes()).ok()?;
        let inner = Path::new(std::str::from_utf8(path.as_bytes()).ok()?)
            .strip_prefix(prefix)
            .ok()?;
        if top.join(inner).is_dir() {
            VirtualPath::parse(inner.to_str()?.as_bytes()).ok()
        } else {
            None
        }
    };

    let home = find("/", user.home);
    let base = if home.is_some() { user.home } else { "/" };
    let found = start.and_then(|start| find(base, start));
    if let (Some(start), None) = (start, &found) {
        let advice = format!("`{start}` is not a folder of the account; set --start-folder");
        account.report(Effect::Skipped, "sftp-server -d", advice);
    }

    if let Some(path) = found.or(home) {
        account.set_start_folder(&path);
    }
}

/// Uses the chroot directory, or else the home directory, as the account's home.
fn add_folder(account: &mut Account, user: &User<'_>, root: &Path, shared: &mut SharedListings) {
    let chroot = user.value("ChrootDirectory");
    let directory = user.expand(chroot.unwrap_or("%h"));
    if chroot.is_none() {
        let advice = "is not set; the account sees only its home directory, as `/`, so absolute paths change";
        account.report(Effect::Narrowed, "ChrootDirectory", advice);
    }

    let is_shared = chroot.is_some_and(|chroot| !["%u", "%U", "%h"].iter().any(|token| chroot.contains(token)));
    let server = server_options(account, user);
    add_start_folder(account, user, &under(root, &directory), server.start.as_deref());

    let ceiling = server.operations;
    let scan = Scan {
        uid: user.uid,
        gids: &user.gids,
        ceiling,
        shared,
        scanned: 0,
    };

    // `/` cannot be a storage, so it is not scanned.
    let rules = match directory.trim_matches('/') {
        "" => Ok(Vec::new()),
        _ => scan.rules(&under(root, &directory), is_shared),
    };
    account.rules = rules.unwrap_or_else(|error| {
        account.report(
            Effect::Disabled,
            "file-modes",
            format!("cannot check the folder: {error}; see --root"),
        );
        Rule::folder("/", if is_shared { Operations::NONE } else { ceiling })
    });

    account.folders.insert("/".to_owned(), Some(directory));
}
