//! PROPPATCH (RFC 4918, section 9.2). Applies all instructions of a request or none.
//!
//! The VFS stores dead properties in an extended attribute, so they stay with the file.

use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_vfs::{AttributeChange, FileType, VfsError};
use http::StatusCode;
use hyper::body::Incoming;

use super::preconditions::{self, Change};
use super::properties::{self, LIVE_PROPERTIES, QUOTA_PROPERTIES, WINDOWS_NAMESPACE};
use super::xml::{self, DAV_NAMESPACE, Element, QName};
use super::{RequestContext, XML_DECLARATION, dav_status, href, read_xml, xml_response};
use crate::conditions::parse_date;
use crate::limits::{MAX_PROPERTIES, MAX_PROPPATCH_BYTES};
use crate::response::{ErrorResponse, Response, bad_request};

/// One `set` or `remove` instruction.
enum Instruction {
    Set(Element),
    Remove(QName),
}

impl Instruction {
    fn name(&self) -> &QName {
        match self {
            Self::Set(element) => &element.name,
            Self::Remove(name) => name,
        }
    }
}

fn parse_instructions(body: &Element) -> Result<Vec<Instruction>, ErrorResponse> {
    if !body.name.is_dav("propertyupdate") {
        return Err(bad_request("the body must be `DAV:propertyupdate`"));
    }

    let mut instructions = Vec::new();
    for change in body.elements() {
        let is_set = change.name.is_dav("set");
        if !is_set && !change.name.is_dav("remove") {
            continue;
        }

        for prop in change.elements().filter(|element| element.name.is_dav("prop")) {
            let language = [prop, change, body].into_iter().find_map(Element::language);
            for element in prop.elements() {
                instructions.push(if is_set {
                    Instruction::Set(element.clone().with_default_language(language))
                } else {
                    Instruction::Remove(element.name.clone())
                });
            }
        }
    }

    if instructions.is_empty() || instructions.len() > MAX_PROPERTIES {
        return Err(bad_request(format!(
            "the body must set or remove between 1 and {MAX_PROPERTIES} properties"
        )));
    }

    Ok(instructions)
}

/// The combined effect of the instructions, independent of the stored properties.
struct PatchPlan {
    /// Whether the dead properties change.
    updates_dead_properties: bool,
    /// The new modification time.
    modified: Option<UnixMillis>,
    /// For each instruction, the status with which it fails on its own, if any.
    failures: Vec<Option<StatusCode>>,
}

/// Returns `true` if the property is stored as sent. `getlastmodified` only sets the modification time.
fn is_stored(name: &QName) -> bool {
    !name.is_dav("getlastmodified")
}

fn build_plan(instructions: &[Instruction]) -> PatchPlan {
    let mut plan = PatchPlan {
        updates_dead_properties: false,
        modified: None,
        failures: Vec::new(),
    };

    for instruction in instructions {
        let name = instruction.name();
        let is_time = name.is_dav("getlastmodified")
            || name.namespace == WINDOWS_NAMESPACE && name.local == "Win32LastModifiedTime";
        let mut failure = None;
        match instruction {
            Instruction::Set(element) if is_time => match parse_date(element.text().trim()) {
                Some(seconds) => plan.modified = Some(UnixMillis(seconds.saturating_mul(1000))),
                None => failure = Some(StatusCode::CONFLICT),
            },
            _ if name.namespace == DAV_NAMESPACE
                && (LIVE_PROPERTIES.contains(&&*name.local) || QUOTA_PROPERTIES.contains(&&*name.local)) =>
            {
                failure = Some(StatusCode::FORBIDDEN);
            }
            _ => {}
        }

        plan.updates_dead_properties |= is_stored(name);
        plan.failures.push(failure);
    }

    plan
}

/// Returns the dead properties after applying all instructions.
fn apply_instructions(mut stored: Vec<Element>, instructions: &[Instruction]) -> Vec<Element> {
    for instruction in instructions.iter().filter(|instruction| is_stored(instruction.name())) {
        stored.retain(|element| element.name != *instruction.name());
        if let Instruction::Set(element) = instruction {
            stored.push(element.clone());
        }
    }
    stored
}

/// Handles PROPPATCH.
pub async fn handle(ctx: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    let body = read_xml(body, MAX_PROPPATCH_BYTES).await?;
    let body = body.ok_or_else(|| bad_request("the body must be `DAV:propertyupdate`"))?;
    let instructions: Arc<[Instruction]> = parse_instructions(&body)?.into();

    let reject = |error| ctx.error_response(&error);
    let attributes = ctx.attributes(ctx.path()).await.map_err(reject)?;

    let change = Change {
        path: ctx.path(),
        recursive: false,
        modifies_parent: false,
    };
    preconditions::check(ctx, &[change]).await?;

    let plan = build_plan(&instructions);
    let mut request_failure = None;
    if plan.failures.iter().all(Option::is_none)
        && let Err(error) = execute(ctx, &plan, &instructions).await
    {
        if matches!(
            error,
            VfsError::Revoked(_) | VfsError::Io(_) | VfsError::Stale(_) | VfsError::Unaudited(_) | VfsError::Busy(_)
        ) {
            return Err(ctx.error_response(&error));
        }

        let status = match &error {
            VfsError::Limit(_) | VfsError::Full => StatusCode::INSUFFICIENT_STORAGE,
            VfsError::Unsupported(_) => StatusCode::FORBIDDEN,
            error => dav_status(error),
        };
        request_failure = Some((status, error.to_string()));
    }

    let is_folder = attributes.file_type == FileType::Folder;
    Ok(multistatus_response(
        &href(ctx.path(), is_folder),
        &instructions,
        &plan.failures,
        request_failure.as_ref(),
    ))
}

async fn execute(
    ctx: &RequestContext<'_>,
    plan: &PatchPlan,
    instructions: &Arc<[Instruction]>,
) -> Result<(), VfsError> {
    let times = plan.modified.map(|modified| (modified, modified));

    if plan.updates_dead_properties {
        let owned = instructions.clone();
        let change =
            move |xattr: &[u8]| properties::to_xattr(&apply_instructions(properties::from_xattr(xattr), &owned));
        let update = ctx.vfs.update_xattr(ctx.session(), ctx.path(), change, times);

        // Windows sets timestamp properties on every file and treats an error as a failed copy.
        let only_windows_properties = || {
            instructions
                .iter()
                .all(|instruction| instruction.name().namespace == WINDOWS_NAMESPACE)
        };
        match update.await {
            Err(VfsError::Unsupported(_) | VfsError::Full | VfsError::Limit(_)) if only_windows_properties() => {}
            other => return other,
        }
    }

    if times.is_none() {
        return Ok(());
    }

    let change = AttributeChange {
        times,
        ..AttributeChange::default()
    };
    ctx.vfs.set_attributes(ctx.session(), ctx.path(), &change).await
}

/// Builds the 207 response with the status of each instruction. If one failed, the others get 424.
fn multistatus_response(
    url: &str,
    instructions: &[Instruction],
    failures: &[Option<StatusCode>],
    request_failure: Option<&(StatusCode, String)>,
) -> Response {
    let any_failed = failures.iter().any(Option::is_some);
    let mut text = format!("{XML_DECLARATION}<D:multistatus xmlns:D=\"DAV:\"><D:response><D:href>{url}</D:href>");

    let effective_status = |failure: &Option<StatusCode>| match (failure, any_failed) {
        (Some(status), _) => *status,
        (None, true) => StatusCode::FAILED_DEPENDENCY,
        (None, false) => request_failure.map_or(StatusCode::OK, |(status, _)| *status),
    };
    let mut statuses: Vec<StatusCode> = failures.iter().map(effective_status).collect();
    let results: Vec<(StatusCode, &QName)> = statuses
        .iter()
        .copied()
        .zip(instructions.iter().map(Instruction::name))
        .collect();
    statuses.sort_unstable();
    statuses.dedup();

    for status in statuses {
        text.push_str("<D:propstat><D:prop>");
        for (_, name) in results.iter().filter(|(other, _)| *other == status) {
            xml::write_empty(name, &mut text);
        }

        let reason = status.canonical_reason().unwrap_or_default();
        text.push_str(&format!(
            "</D:prop><D:status>HTTP/1.1 {} {reason}</D:status>",
            status.as_u16()
        ));

        if status == StatusCode::FORBIDDEN && request_failure.is_none() {
            text.push_str("<D:error><D:cannot-modify-protected-property/></D:error>");
        }
        if let Some((_, description)) = request_failure.filter(|(other, _)| *other == status) {
            text.push_str("<D:responsedescription>");
            xml::escape(description, &mut text);
            text.push_str("</D:responsedescription>");
        }

        text.push_str("</D:propstat>");
    }

    text.push_str("</D:response></D:multistatus>\n");
    xml_response(StatusCode::MULTI_STATUS, text)
}
