//! A configuration is accepted or refused whichever way it is reached. This is the highest crate that has all the ways.

use argosy_admin::testing::TestNode;
use argosy_model::catalog::{AdminRole, Kind, ObjectKey};
use argosy_model::ids::Name;
use argosy_partners::blueprint;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::{Options, csv_file, writer};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";
/// Several are the same place: the storage `alias` is the folder `/erp` of `files`.
const FOLDERS: &[&str] = &[
    "/erp/a",
    "alias:/A",
    "/erp/b",
    "/erp/c",
    "/erp/{date:%Y}",
    "/erp/2027",
    "/Partners/acme/outbox",
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Wizard,
    Set,
    Apply,
    Import,
    Rollback,
}

#[derive(Debug, Clone)]
struct Partner {
    name: &'static str,
    answers: Value,
    way: Way,
}

fn partner(name: &'static str) -> impl Strategy<Value = Partner> {
    let folder = proptest::option::weighted(0.2, select(&["/shared", "/SHARED/sub", "/erp/c"][..]));
    let other = || proptest::option::weighted(0.5, select(FOLDERS));
    let way = select(&[Way::Wizard, Way::Set, Way::Apply, Way::Import, Way::Rollback][..]);

    (folder, other(), other(), way).prop_map(move |(folder, send_from, move_to, way)| {
        let folder = if way == Way::Import { None } else { folder };
        let answers = json!({ "keys": [KEY], "folder": folder, "send_from": send_from, "move_to": move_to });
        Partner { name, answers, way }
    })
}

/// The body of a response that refuses a change.
struct Refusal(String);

impl std::fmt::Debug for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

struct Site(TestNode);

impl Site {
    async fn new() -> Self {
        let node = TestNode::new();
        node.put("storages/files", json!({ "root": "/srv/argosy-test" })).await;
        node.put("storages/alias", json!({ "root": "/srv/argosy-test/erp" }))
            .await;
        Self(node)
    }

    /// Fails if a rule refuses the request.
    async fn send(&self, method: &str, path: &str, body: Value) -> Result<(), Refusal> {
        let response = self
            .0
            .request(method, &format!("/api/v1/{path}"), &[], &body.to_string())
            .await;
        match response.status {
            200 => Ok(()),
            422 => Err(Refusal(response.text)),
            _ => panic!("{method} {path}: {}", response.text),
        }
    }

    async fn apply(&self, objects: Vec<Value>, deletes: Vec<ObjectKey>) -> Result<(), Refusal> {
        self.send("POST", "apply", json!({ "objects": objects, "deletes": deletes }))
            .await
    }

    /// Returns the objects that `answers` call for, or `None` if they contradict each other.
    fn objects(&self, name: &str, answers: &Value) -> Option<Vec<Value>> {
        let answers = serde_json::from_value(answers.clone()).unwrap();
        let name = Name::parse(name).unwrap();
        let derived = blueprint::derive(&self.0.view(), &AdminRole::Owner.into(), &name, &answers).ok()?;

        let objects = derived.created.iter();
        Some(
            objects
                .map(|it| json!({ "kind": it.draft.kind(), "name": it.name, "spec": it.to_request() }))
                .collect(),
        )
    }

    fn target(&self, partner: &Partner) -> Vec<Value> {
        self.objects(partner.name, &partner.answers).unwrap()
    }

    /// Returns objects of the partner that touch nothing else.
    fn isolated(&self, partner: &Partner) -> Vec<Value> {
        let answers = json!({ "keys": [KEY], "folder": format!("/start/{}", partner.name) });
        self.objects(partner.name, &answers).unwrap()
    }

    /// Writes the objects one by one.
    async fn set(&self, objects: Vec<Value>) -> Result<(), Refusal> {
        for object in objects {
            let key = key_of(&object);
            let method = if self.0.view().contains(key.kind, &key.name) {
                "PATCH"
            } else {
                "PUT"
            };

            let path = format!("{}/{}", key.kind.metadata().plural, key.name);
            self.send(method, &path, json!({ "spec": object["spec"] })).await?;
        }
        Ok(())
    }

    async fn reach(&self, partners: &[Partner]) -> Result<(), Refusal> {
        let mut rollbacks = Vec::new();
        for partner in partners.iter().filter(|partner| partner.way == Way::Rollback) {
            let target = self.target(partner);
            let keys = Vec::from_iter(target.iter().map(key_of));
            self.apply(target, Vec::new()).await?;
            rollbacks.insert(0, json!({ "revision": self.0.view().revision, "objects": keys }));

            let transfers = keys.into_iter().filter(|key| key.kind == Kind::Transfer);
            self.apply(self.isolated(partner), transfers.collect()).await.unwrap();
        }

        for partner in partners {
            let name = partner.name;
            let mut target = self.target(partner);

            match partner.way {
                Way::Wizard => {
                    self.send("POST", &format!("partners/{name}/onboarding"), partner.answers.clone())
                        .await?
                }
                Way::Apply => self.apply(target, Vec::new()).await?,
                Way::Rollback => self.send("POST", "rollback", rollbacks.pop().unwrap()).await?,
                Way::Set => {
                    self.apply(self.isolated(partner), Vec::new()).await.unwrap();
                    self.set(target).await?;
                }
                Way::Import => {
                    let rows = csv_file::read(&format!("name,partner,keys\n{name},{name},{KEY}\n")).unwrap();
                    self.apply(writer::convert(rows, "csv", &Options::default()).objects, Vec::new())
                        .await?;

                    target.retain(|object| key_of(object).kind == Kind::Transfer);
                    self.set(target).await?;
                }
            }
        }
        Ok(())
    }

    /// Describes who uses which folder.
    fn folders(&self) -> Vec<String> {
        let view = self.0.view();
        let keys = view.partners.keys().flat_map(|name| {
            let own = ObjectKey::new(Kind::Partner, name);
            view.objects_of_partner(name).into_iter().chain([own])
        });
        keys.map(|key| format!("{key}: {:?}", view.object(&key).unwrap().spec.folders()))
            .collect()
    }
}

fn key_of(object: &Value) -> ObjectKey {
    serde_json::from_value(json!({ "kind": object["kind"], "name": object["name"] })).unwrap()
}

/// Returns whether the configuration is accepted, or `None` if there is none for these answers.
async fn verdict(partners: &[Partner]) -> Option<bool> {
    let at_once = Site::new().await;
    let mut objects = Vec::new();
    for partner in partners {
        objects.extend(at_once.objects(partner.name, &partner.answers)?);
    }
    let expected = at_once.apply(objects, Vec::new()).await;

    let in_steps = Site::new().await;
    let reached = in_steps.reach(partners).await;

    assert_eq!(reached.is_ok(), expected.is_ok(), "{reached:?} {expected:?}");
    if expected.is_ok() {
        assert_eq!(in_steps.folders(), at_once.folders());
    }
    Some(expected.is_ok())
}

#[test]
fn every_way_and_order_gives_the_same_verdict() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let verdicts = std::cell::RefCell::new(Vec::new());
    let partners = [partner("acme"), partner("bolt"), partner("cargo")].prop_map(Vec::from);

    // The seed is fixed, because the test also requires both verdicts to occur.
    let config = ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(25)
    };

    proptest!(config, |(partners in partners.prop_shuffle())| {
        verdicts.borrow_mut().extend(runtime.block_on(verdict(&partners)));
    });

    let verdicts = verdicts.into_inner();
    assert!(verdicts.contains(&true) && verdicts.contains(&false), "{verdicts:?}");
}
