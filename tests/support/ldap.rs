//! A real OpenLDAP server (slapd) with TLS and password policies.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;

use serde_json::{Value, json};

use super::account::{public_key, test_key};
use super::process::{self, Process};
use super::tls::TestCa;
use super::{Account, Cluster, address, eventually, limits};

/// The DN of the directory's root.
pub const BASE_DN: &str = "dc=example,dc=org";
/// Port for `ldap://` and StartTLS.
pub const LDAP_PORT: u16 = 3890;
/// Port for `ldaps://`.
pub const LDAPS_PORT: u16 = 6360;
const ADMIN_DN: &str = "cn=admin,dc=example,dc=org";
const SERVICE_DN: &str = "cn=argosy,dc=example,dc=org";
const SERVICE_PASSWORD: &str = "service password";

/// `bind_anon_dn` accepts a DN with an empty password, as Active Directory does.
const CONFIG: &str = "\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
include /etc/ldap/schema/nis.schema
attributetype ( 1.3.6.1.4.1.24552.500.1.1.1.13 NAME 'sshPublicKey'
  EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
allow bind_anon_dn
TLSCertificateFile FOLDER/server.crt
TLSCertificateKeyFile FOLDER/server.key
database mdb
suffix dc=example,dc=org
rootdn cn=admin,dc=example,dc=org
rootpw admin
directory FOLDER
dbnosync
access to attrs=userPassword by * auth
access to * by * read
overlay ppolicy
ppolicy_default cn=policy,dc=example,dc=org
";

const ENTRIES: &str = "\
dn: dc=example,dc=org
objectClass: domain

dn: ou=people,dc=example,dc=org
objectClass: organizationalUnit

dn: ou=groups,dc=example,dc=org
objectClass: organizationalUnit

dn: cn=argosy,dc=example,dc=org
objectClass: person
sn: argosy
userPassword: service password

dn: cn=policy,dc=example,dc=org
objectClass: device
objectClass: pwdPolicy
pwdAttribute: userPassword
pwdLockout: TRUE
pwdLockoutDuration: 3600
";

/// A running directory without users, stopped on drop. Users are in `ou=people` and groups in `ou=groups`.
pub struct Slapd {
    /// Loopback address that the server listens on.
    pub address: Ipv4Addr,
    /// The certificate of the CA that issued the server's certificate, in PEM format.
    pub ca: String,
    /// The server's process, for pausing or killing it.
    pub process: Process,
    folder: tempfile::TempDir,
}

/// Returns the DN of the user `name`.
pub fn user_dn(name: &str) -> String {
    format!("uid={name},ou=people,{BASE_DN}")
}

/// Returns the DN of the group `name`.
pub fn group_dn(name: &str) -> String {
    format!("cn={name},ou=groups,{BASE_DN}")
}

/// Returns the credentials of the directory user `name`, whose home is that of [`Slapd::provider_spec`].
pub fn credentials(cluster: &Cluster, name: &str) -> Account {
    Account {
        name: name.to_owned(),
        password: "Directory password 1 \u{e9}".to_owned(),
        key: test_key(0).to_owned(),
        spec: Value::Null,
        home: cluster.path("files").join("ldap").join(name),
        bucket: None,
        codec: Default::default(),
    }
}

/// Creates or replaces an identity provider and waits until every node uses it.
#[track_caller]
pub fn put_provider(cluster: &Cluster, name: &str, spec: &Value) {
    let path = format!("/api/v1/identity-providers/{name}?wait=enforced&timeout=10s");
    cluster.api(0).put(&path, spec).assert_enforced();
}

impl Slapd {
    /// Starts a server on its own address.
    pub fn start() -> Self {
        let folder = super::temp_dir();
        let address = address::allocate_client();
        let ca = TestCa::new("directory CA");
        ca.write_server_certificate(&address.to_string(), folder.path());
        let config = CONFIG.replace("FOLDER", folder.path().to_str().unwrap());
        std::fs::write(folder.path().join("slapd.conf"), config).unwrap();
        let slapd = Self {
            process: Self::spawn(folder.path(), address),
            ca: ca.pem(),
            address,
            folder,
        };
        slapd.apply(ENTRIES);
        slapd
    }

    fn spawn(folder: &Path, address: Ipv4Addr) -> Process {
        let mut command = process::command("/usr/sbin/slapd");
        let urls = format!("ldap://{address}:{LDAP_PORT} ldaps://{address}:{LDAPS_PORT}");
        command.args(["-d", "stats", "-h", &urls, "-f"]);
        command.arg(folder.join("slapd.conf"));
        let log = folder.join("log");
        let process = Process::start("slapd", command, &log);
        eventually("slapd listens", limits::START, || {
            let connected = TcpStream::connect((address, LDAP_PORT)).and(TcpStream::connect((address, LDAPS_PORT)));
            connected.map_err(|error| format!("{error}\n{}", std::fs::read_to_string(&log).unwrap()))
        });
        process
    }

    /// Stops the server. Its entries are kept.
    pub fn stop(&mut self) {
        self.process.kill();
    }

    /// Stops the server if it is running, and starts it again.
    pub fn restart(&mut self) {
        self.stop();
        self.process = Self::spawn(self.folder.path(), self.address);
    }

    /// Returns the server's log, which has a line for each connection and operation.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.folder.path().join("log")).unwrap()).into_owned()
    }

    /// Returns the `ldaps://` URL.
    pub fn url(&self) -> String {
        format!("ldaps://{}:{LDAPS_PORT}", self.address)
    }

    /// Returns the spec of a provider with a service account, and with homes in `/ldap` of the storage `files`.
    pub fn provider_spec(&self) -> Value {
        json!({
            "type": "ldap",
            "allowed_groups": "any",
            "preset": "openldap",
            "servers": [self.url()],
            "tls": {"ca_certificates": self.ca},
            "base_dn": BASE_DN,
            "bind_dn": SERVICE_DN,
            "bind_password": SERVICE_PASSWORD,
            "home": {"storage": "files", "folder": "/ldap/{username}", "grants": [{"allow": ["all"], "deny": ["links"]}]},
        })
    }

    /// Applies LDIF as the administrator. Records without a `changetype` are added.
    #[track_caller]
    pub fn apply(&self, ldif: &str) {
        let mut command = process::command("ldapmodify");
        let url = format!("ldap://{}:{LDAP_PORT}", self.address);
        command.args([
            "-a", "-x", "-M", "-e", "relax", "-H", &url, "-D", ADMIN_DN, "-w", "admin",
        ]);
        process::run(command, ldif.as_bytes()).assert_ok();
    }

    /// Adds a user with a password, an SSH key and the address `NAME@example.org`, and returns the credentials.
    #[track_caller]
    pub fn add_user(&self, cluster: &Cluster, name: &str) -> Account {
        let user = credentials(cluster, name);
        self.apply(&format!(
            "dn: {}\nobjectClass: inetOrgPerson\nobjectClass: extensibleObject\ncn: {name}\nsn: {name}\n\
             mail: {name}@example.org\nuserPassword: {}\nsshPublicKey: {}\n",
            user_dn(name),
            user.password,
            public_key(&user.key)
        ));
        user
    }

    /// Adds a `groupOfNames`. `members` are DNs of users or groups.
    #[track_caller]
    pub fn add_group(&self, name: &str, members: &[String]) {
        let members: String = members.iter().map(|dn| format!("member: {dn}\n")).collect();
        self.apply(&format!("dn: {}\nobjectClass: groupOfNames\n{members}", group_dn(name)));
    }

    /// Replaces the values of an attribute of the entry `dn`. An empty list removes the attribute.
    #[track_caller]
    pub fn set(&self, dn: &str, attribute: &str, values: &[&str]) {
        let values: String = values.iter().map(|value| format!("{attribute}: {value}\n")).collect();
        self.apply(&format!("dn: {dn}\nchangetype: modify\nreplace: {attribute}\n{values}"));
    }

    /// Locks the user `name` permanently, which is how OpenLDAP disables an account.
    #[track_caller]
    pub fn disable(&self, name: &str) {
        self.set(&user_dn(name), "pwdAccountLockedTime", &["000001010000Z"]);
    }
}
