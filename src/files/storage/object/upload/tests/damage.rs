//! Tests of content that Garage has acknowledged and not stored.

use std::fs;
use std::path::{Path, PathBuf};

use super::*;

/// Returns the files of the blocks below Garage's data folder, which are named by their hash.
fn blocks(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().flatten() {
        if entry.path().is_dir() {
            found.extend(blocks(&entry.path()));
        } else if entry.file_name().len() == 64 {
            found.push(entry.path());
        }
    }
    found
}

/// Empties each block of `sizes` that is written from now on before the next request, as a full disk would have.
fn lose_new_blocks(node: &Node, server: &ObjectServer, sizes: std::ops::Range<u64>) {
    let folder = server.data_folder();
    let intact = blocks(&folder);
    node.relay.inject(move |_| {
        for block in blocks(&folder) {
            if !intact.contains(&block) && block.metadata().is_ok_and(|found| sizes.contains(&found.len())) {
                let _ = fs::File::options().write(true).truncate(true).open(block);
            }
        }
        None
    });
}

async fn upload(node: &Node, data: &[u8]) -> Result<(), StorageError> {
    let file = node.try_open("file", "ct").await?;
    write(&*file, 0, data).await?;
    file.commit().await.map(drop)
}

async fn deliver(node: &Node, name: &str, data: &[u8]) -> Result<(), StorageError> {
    let request = node.at("file");
    let mut writer = node.backend.begin_temporary(&request, name, false).await?;
    writer.write(Bytes::copy_from_slice(data)).await?;
    writer.finish(false).await?;
    node.backend.publish_temporary(&request, name, true).await
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn content_that_the_store_has_lost_replaces_no_file() {
    let server = ObjectServer::start(Flavor::Garage);
    let [node, _] = nodes_of(&server.bucket());
    let any_size = 1..u64::MAX;
    // One block, one request, a whole part, and a last part that is too small to be copied.
    for (size, lost) in [
        (10_000, any_size.clone()),
        (2 * MIB + 1, any_size.clone()),
        (PART, any_size),
        (PART + 100, 100..101),
    ] {
        node.bucket.put("file", b"good");
        let uploaded = content(size);
        let delivered = content(size);
        lose_new_blocks(&node, &server, lost);
        assert!(matches!(upload(&node, &uploaded).await, Err(StorageError::Io(_))));
        let result = deliver(&node, &format!("lost-{size}"), &delivered).await;
        assert!(matches!(result, Err(StorageError::Io(_))), "{result:?}");
        node.assert_content("file", b"good");

        // The damaged blocks are not used again for the same content.
        node.relay.heal();
        upload(&node, &uploaded).await.unwrap();
        node.assert_content("file", &uploaded);
        deliver(&node, &format!("stored-{size}"), &delivered).await.unwrap();
        node.assert_content("file", &delivered);
    }
}
