//! Names the operating system user behind a local change, for the history and the event journal.

use std::sync::LazyLock;

use argosy_events::Requester;
use argosy_model::catalog::Actor;

/// The name of the user that runs this process, or its UID if it has no name. `None` for root.
static PROCESS_USER: LazyLock<Option<String>> = LazyLock::new(|| {
    let uid = rustix::process::geteuid().as_raw();
    (uid != 0).then(|| user_name(&std::fs::read_to_string("/etc/passwd").unwrap_or_default(), uid))
});

/// Returns the actor for a change that the user who runs `node` makes, including the node's background tasks.
pub fn node_actor(node: &str) -> Actor {
    Actor::Root {
        node: node.to_owned(),
        user: PROCESS_USER.clone(),
    }
}

/// Describes the user who runs a command on the data directory of the stopped node `node`, for the event journal.
pub fn offline_requester(node: &str) -> Requester {
    Requester {
        actor: node_actor(node).to_string(),
        local_user: Some(socket_user(rustix::process::geteuid().as_raw())),
        protocol: "offline",
        ..Requester::default()
    }
}

/// Returns the actor for a client of the local socket, which is either root or the user who runs the node.
pub fn socket_actor(node: &str, uid: u32) -> Actor {
    Actor::Root {
        node: node.to_owned(),
        user: if uid != 0 { PROCESS_USER.clone() } else { None },
    }
}

/// Returns the name of a client of the local socket.
pub fn socket_user(uid: u32) -> String {
    let user = if uid != 0 { PROCESS_USER.as_deref() } else { None };
    user.unwrap_or("root").to_owned()
}

/// Looks up `uid` in the text of a passwd(5) file, and falls back to the number.
fn user_name(passwd: &str, uid: u32) -> String {
    let uid = uid.to_string();
    let name = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == uid).then_some(name)
    });
    name.map_or(uid, str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_a_user_or_falls_back_to_the_uid() {
        let passwd = "root:x:0:0::/root:/bin/sh\n\nanna:x:1000:1001::/home/anna:/bin/sh\n";
        assert_eq!(user_name(passwd, 1000), "anna");
        assert_eq!(user_name(passwd, 1001), "1001");
    }
}
