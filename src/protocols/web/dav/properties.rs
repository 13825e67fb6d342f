//! Live properties, which the server computes (RFC 4918, section 15, and RFC 4331), and dead properties, which clients
//! set.
//!
//! The VFS stores the dead properties of a file in an extended attribute.

use std::sync::Arc;

use argosy_model::catalog::Lock;
use argosy_protocol_core::space::Space;
use argosy_vfs::{Attributes, FileType};
use bytes::Bytes;

use super::lock;
use super::xml::{self, DAV_NAMESPACE, Element, QName};
use crate::conditions;

/// Namespace of the properties that Windows sets.
pub const WINDOWS_NAMESPACE: &str = "urn:schemas-microsoft-com:";

/// The supported live properties in the `DAV:` namespace, except those in [`QUOTA_PROPERTIES`].
pub const LIVE_PROPERTIES: [&str; 9] = [
    "creationdate",
    "displayname",
    "getcontentlength",
    "getcontenttype",
    "getetag",
    "getlastmodified",
    "resourcetype",
    "supportedlock",
    "lockdiscovery",
];

/// The quota properties of a folder (RFC 4331). They are returned only when requested by name.
pub const QUOTA_PROPERTIES: [&str; 2] = ["quota-available-bytes", "quota-used-bytes"];

/// A file or folder whose properties are reported.
pub struct Resource<'a> {
    /// The file name. Empty for the root.
    pub name: &'a [u8],
    /// The attributes, with symlinks followed.
    pub attributes: &'a Attributes,
    /// The active locks, each with the URL of its root as the account sees it.
    pub locks: &'a [(Arc<Lock>, String)],
    /// The space of the quota or the storage.
    pub space: Option<Space>,
    /// The dead properties.
    pub dead_properties: &'a [Element],
    /// The current time, used to compute the remaining lock timeouts.
    pub now: argosy_model::clock::UnixMillis,
}

impl Resource<'_> {
    fn is_folder(&self) -> bool {
        self.attributes.file_type == FileType::Folder
    }

    /// Writes the property `name`. Returns `false` if the resource has no such property.
    pub fn write_property(&self, name: &QName, out: &mut String) -> bool {
        if name.namespace == DAV_NAMESPACE
            && (LIVE_PROPERTIES.contains(&&*name.local) || QUOTA_PROPERTIES.contains(&&*name.local))
        {
            let Some(value) = self.live_value(&name.local) else {
                return false;
            };
            out.push_str(&format!("<D:{0}>{value}</D:{0}>", name.local));
            return true;
        }
        match self.dead_properties.iter().find(|element| element.name == *name) {
            Some(element) => {
                element.write(out);
                true
            }
            None => false,
        }
    }

    /// Returns the names of all properties except the quota properties.
    pub fn property_names(&self) -> Vec<QName> {
        let live_names = LIVE_PROPERTIES.iter().filter(|local| self.live_value(local).is_some());
        let mut names: Vec<QName> = live_names.map(|local| dav_name(local)).collect();
        names.extend(self.dead_properties.iter().map(|element| element.name.clone()));
        names
    }

    /// Returns the value of a live property as XML.
    fn live_value(&self, local: &str) -> Option<String> {
        let is_folder = self.is_folder();
        let attributes = self.attributes;
        Some(match local {
            // Most storages do not record the creation time. The modification time is an upper bound.
            "creationdate" => attributes.modified.to_rfc3339(),
            "displayname" => {
                let mut text = String::new();
                xml::escape(&String::from_utf8_lossy(self.name), &mut text);
                text
            }
            "getcontentlength" if !is_folder => attributes.size.to_string(),
            "getcontenttype" if is_folder => "httpd/unix-directory".to_owned(),
            "getcontenttype" => "application/octet-stream".to_owned(),
            "getetag" if !is_folder => {
                let mut text = String::new();
                xml::escape(&conditions::etag(attributes), &mut text);
                text
            }
            "getlastmodified" => conditions::format_date(attributes.modified),
            "resourcetype" if is_folder => "<D:collection/>".to_owned(),
            "resourcetype" => String::new(),
            "supportedlock" => SUPPORTED_LOCKS.to_owned(),
            "lockdiscovery" => {
                let mut text = String::new();
                for (lock, root) in self.locks {
                    lock::write_active_lock(lock, root, self.now, &mut text);
                }
                text
            }
            "quota-available-bytes" if is_folder => self.space?.available_bytes().to_string(),
            "quota-used-bytes" if is_folder => self.space?.used_bytes().to_string(),
            _ => return None,
        })
    }
}

const SUPPORTED_LOCKS: &str = "<D:lockentry><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/>\
    </D:locktype></D:lockentry><D:lockentry><D:lockscope><D:shared/></D:lockscope><D:locktype><D:write/></D:locktype>\
    </D:lockentry>";

/// Returns the name `local` in the `DAV:` namespace.
pub fn dav_name(local: &str) -> QName {
    QName {
        namespace: DAV_NAMESPACE.to_owned(),
        local: local.to_owned(),
    }
}

/// Parses the dead properties from the extended attribute of a file.
///
/// An unreadable attribute yields no properties. A stored property with an invalid XML name is skipped without
/// affecting the others.
pub fn from_xattr(xattr: &[u8]) -> Vec<Element> {
    if xattr.is_empty() {
        return Vec::new();
    }
    let mut document = b"<properties>".to_vec();
    document.extend_from_slice(xattr);
    document.extend_from_slice(b"</properties>");
    match xml::parse_lenient(&document) {
        Ok(root) => {
            let valid = root.elements().filter(|element| element.find_invalid_name().is_none());
            valid.cloned().collect()
        }
        Err(error) => {
            tracing::warn!(
                reason = error.0,
                "failed to parse the stored WebDAV properties of a file"
            );
            Vec::new()
        }
    }
}

/// Serializes dead properties for the extended attribute.
pub fn to_xattr(properties: &[Element]) -> Bytes {
    let mut text = String::new();
    for element in properties {
        element.write(&mut text);
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_only_properties_with_invalid_names() {
        let xattr = "<a\u{a0} xmlns=\"u\">1</a\u{a0}><b xmlns=\"u\">2</b><c xmlns=\"u\"><\u{d7} xmlns=\"u\"/></c>";
        let texts: Vec<String> = from_xattr(xattr.as_bytes()).iter().map(Element::text).collect();
        assert_eq!(texts, ["2"]);
    }
}
