//! An object of a partner before the admin API has generated its keys and sealed its secrets.

use argosy_api::field;
use argosy_api::kinds::{account, certificate, input_schema, omit_implied, pgp_key, storage};
use argosy_model::catalog::{
    Account, ExpectedFile, Kind, ObjectKey, PgpKey, RemoteSettings, SftpStorage, Spec, Storage, Transfer,
};
use argosy_model::ids::Name;
use argosy_model::schema::retain;
use serde_json::{Value, json};

/// How we log in to a partner's server.
pub enum ServerLogin {
    /// With a password, a private key, both or nothing.
    Given {
        /// The password.
        password: Option<String>,
        /// The SSH private key.
        private_key: Option<String>,
        /// The passphrase of that key.
        passphrase: Option<String>,
    },
    /// With a new SSH key.
    GeneratedKey,
}

/// A new object.
pub enum Draft {
    /// The partner, with the fields that the administrator has given.
    Partner(Value),
    /// An account with its SSH public keys.
    Account(Box<Account>, Vec<String>),
    /// An account of ours.
    OurAccount {
        /// Its fields.
        spec: Box<Account>,
        /// Its SSH public keys.
        keys: Vec<String>,
        /// Its password.
        password: Option<String>,
    },
    /// The partner's server, or one of ours.
    Server(Box<Storage>, ServerLogin),
    /// A transfer.
    Transfer(Box<Transfer>),
    /// A deadline.
    ExpectedFile(Box<ExpectedFile>),
    /// A new OpenPGP key with this user ID.
    OurPgpKey(String),
    /// This OpenPGP public key.
    TheirPgpKey(String),
    /// A new AS2 certificate for this host.
    Certificate(String),
}

impl Draft {
    /// Returns the kind of the object.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Partner(_) => Kind::Partner,
            Self::Account(..) | Self::OurAccount { .. } => Kind::Account,
            Self::Server(..) => Kind::Storage,
            Self::Transfer(_) => Kind::Transfer,
            Self::ExpectedFile(_) => Kind::ExpectedFile,
            Self::OurPgpKey(_) | Self::TheirPgpKey(_) => Kind::PgpKey,
            Self::Certificate(_) => Kind::Certificate,
        }
    }
}

/// A new object with its owners.
pub struct NewObject {
    /// Its name.
    pub name: Name,
    /// The partner that it belongs to.
    pub partner: Option<Name>,
    /// The tenant that it belongs to.
    pub tenant: Option<Name>,
    /// Its other fields.
    pub draft: Draft,
}

impl NewObject {
    /// Returns its kind and name.
    pub fn key(&self) -> ObjectKey {
        ObjectKey::new(self.draft.kind(), &self.name)
    }

    /// Like [`spec_path`](super::spec_path), but tells an account or a server of ours from the partner's.
    pub fn spec_path(&self) -> String {
        match self.draft {
            Draft::OurAccount { .. } => "our-account".to_owned(),
            Draft::Server(..) if self.partner.is_none() => "our-server".to_owned(),
            _ => super::spec_path(&self.key()),
        }
    }

    /// Returns the spec as a request has it.
    pub fn to_request(&self) -> Value {
        let mut spec = match &self.draft {
            Draft::Partner(spec) => return spec.clone(),
            Draft::Account(spec, keys) => {
                let mut spec = chosen_fields(Account::clone(spec).into());
                spec[field!(account::Input, keys)] = json!(keys);
                spec
            }
            Draft::OurAccount { spec, keys, password } => {
                let mut spec = chosen_fields(Account::clone(spec).into());
                spec[field!(account::Input, keys)] = json!(keys);
                if let Some(password) = password {
                    spec[field!(account::Input, password)] = json!(password);
                }
                spec
            }
            Draft::Server(spec, login) => server(spec, login),
            Draft::Transfer(spec) => chosen_fields(Transfer::clone(spec).into()),
            Draft::ExpectedFile(spec) => chosen_fields(ExpectedFile::clone(spec).into()),
            Draft::OurPgpKey(user_id) => json!({ field!(pgp_key::Input, user_id): user_id }),
            Draft::TheirPgpKey(armored) => json!({ field!(pgp_key::Input, public_key): armored }),
            Draft::Certificate(host) => certificate::for_as2(host),
        };

        for (field, owner) in [
            (field!(PgpKey, partner), &self.partner),
            (field!(PgpKey, tenant), &self.tenant),
        ] {
            if let Some(owner) = owner {
                spec[field] = json!(owner);
            }
        }
        spec
    }
}

/// Returns the fields of `spec` that a request can set, and that differ from their defaults or must be explicit.
fn chosen_fields(spec: Spec) -> Value {
    let kind = spec.kind();
    let mut value = spec.to_value();

    for schema in [kind.schema(), input_schema(kind)] {
        retain(schema, &mut value, &|field, _| {
            field.is_some_and(|field| field["readOnly"] != true)
        });
    }
    omit_implied(kind, &mut value);
    value
}

fn server(server: &Storage, login: &ServerLogin) -> Value {
    let mut spec = chosen_fields(server.clone().into());

    match login {
        ServerLogin::GeneratedKey => spec[field!(storage::Input, generate_key)] = json!("ed25519"),
        ServerLogin::Given {
            password,
            private_key,
            passphrase,
        } => {
            spec[field!(RemoteSettings, password)] = json!(password);
            if let Some(key) = private_key {
                spec[field!(SftpStorage, private_key)] = json!(key);
            }
            if let Some(passphrase) = passphrase {
                spec[field!(storage::Input, passphrase)] = json!(passphrase);
            }
        }
    }
    spec
}
