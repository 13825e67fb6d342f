//! The archive in the console: each change has a preview.

use super::*;
use crate::support::{Account, Login, shared_cluster};

#[test]
fn owner_restores_downloads_and_erases_a_deleted_file() {
    let cluster = shared_cluster();
    let account = Account::create(&cluster);
    let local = account.write_local_file(&cluster, "letter", b"letter");
    let script = format!("put {} letter.txt\nrm letter.txt", local.display());
    Login::new(&cluster, &account, 0).sftp(&script).assert_ok();

    create_on_socket(&cluster, "archivist", "--role owner --file-content true");
    let owner = Client::sign_in_as(&cluster, "archivist");
    let list = format!("/console/archive?path=files:/{}", account.name);
    let page = owner.get(&list).assert_ok().text();
    let file = page.split("name=\"file\" value=\"").nth(1).expect(&page);
    let file = file.split('"').next().unwrap();

    let download = format!("/console/archive/download?file={file}");
    assert_eq!(owner.get(&download).assert_ok().text(), "letter");

    let submit = |client: &Client, action: &str, is_confirmed: bool| {
        let fields = [("file", file), ("action", action), ("confirmed", "true")];
        client.post("/console/archive", &fields[..2 + usize::from(is_confirmed)])
    };
    let auditor = Client::sign_in(&cluster, "auditor");
    assert_eq!(auditor.get(&download).status, 403);
    assert_eq!(submit(&auditor, "restore", true).status, 403);
    assert_eq!(
        submit(&Client::sign_in(&cluster, "operator"), "erase", true).status,
        403
    );

    assert!(submit(&owner, "restore", false).text().contains("Will be restored"));
    assert_eq!(account.read_file("letter.txt"), None);
    submit(&owner, "restore", true).assert_ok();
    assert_eq!(account.read_file("letter.txt").unwrap(), b"letter");

    assert!(submit(&owner, "erase", false).text().contains("Will be erased"));
    owner.get(&download).assert_ok();
    submit(&owner, "erase", true).assert_ok();
    assert_eq!(owner.get(&download).status, 404);
    assert!(owner.get(&list).text().contains("No files"));
}
