//! What lets programs in, made by a person on the account's own page: a key and a token.

use serde_json::json;

use super::fixture::Scene;
use super::visual::look_at;
use crate::support::{account, eventually, limits, shared};
use crate::web::file_api::told;

#[test]
#[ignore = "full: slow browser test"]
fn a_person_adds_a_key_makes_a_token_and_deletes_it() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.sign_in();
    scene.browser.click(".bar .who");
    scene.browser.until("document.querySelector('#key')");
    scene.browser.value("document.querySelector('#key').focus()");
    scene.browser.write(&account::public(account::key(1)));
    scene.browser.click("form[action='/account/keys'] button");
    scene
        .browser
        .until("document.body.innerText.includes('The key was added.')");

    scene.browser.value("document.querySelector('#token').focus()");
    scene.browser.write("laptop");
    scene.browser.click("form[action='/account/tokens'] button");
    scene.browser.until("document.querySelector('#secret')?.value");
    look_at(&mut scene.browser, "account-token");
    let secret = scene.browser.value("document.querySelector('#secret').value");
    let proof = format!("Authorization: Bearer {}", secret.as_str().unwrap());
    std::fs::create_dir_all(&scene.account.home).unwrap();
    let node = shared.nodes[2].at(scene.service.port);
    let place = format!("https://{node}/api/files/v1/tree/");
    eventually("the token lets in", limits::ENFORCED, || {
        match told(&["-H", &proof, &place]) {
            (200, _) => Ok(()),
            (status, said) => Err(format!("{status}: {said}")),
        }
    });

    let called = "aria-label='Delete the token laptop";
    scene.browser.click(&format!("summary[{called}']"));
    scene.browser.click(&format!("button[{called} for good']"));
    scene
        .browser
        .until("document.body.innerText.includes('The token was deleted.')");
    eventually("the token lets in no more", limits::ENFORCED, || {
        match told(&["-H", &proof, &place]) {
            (401, _) => Ok(()),
            (status, said) => Err(format!("{status}: {said}")),
        }
    });
    assert_eq!(
        scene.browser.value("document.querySelectorAll('#secret').length"),
        json!(0)
    );
    let complaints = scene.browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}
