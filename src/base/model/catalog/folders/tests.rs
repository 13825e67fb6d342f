use serde_json::json;

use super::*;

fn folder(text: &str) -> StoragePath {
    let (storage, path) = text.split_once(':').unwrap();
    StoragePath::new(
        &Name::parse(storage).unwrap(),
        &VirtualPath::parse(path.as_bytes()).unwrap(),
    )
}

fn put(view: &mut View, kind: Kind, name: &str, spec: &serde_json::Value) {
    let key = ObjectKey::new(kind, &Name::parse(name).unwrap());
    view.substitute(&key, Some(kind.deserialize_spec(spec).unwrap()))
        .unwrap();
}

fn site() -> View {
    let mut view = View::default();
    for (name, root) in [
        ("all", "/srv"),
        ("part", "/srv/a"),
        ("deep", "/srv/a/b/c"),
        ("other", "/opt"),
    ] {
        put(
            &mut view,
            Kind::Storage,
            name,
            &json!({ "type": "posix", "root": root }),
        );
    }
    view
}

#[test]
fn places_ignore_case_and_storage_and_match_placeholders() {
    use Relation::{Above, Below, Same};

    let view = site();
    for (own, other, expected) in [
        ("all:/a/b", "part:/B.", Some(Same)),
        ("all:/a", "deep:/", Some(Below)),
        ("part:/b", "all:/", Some(Above)),
        ("all:/a", "all:/ab", None),
        ("all:/", "other:/", None),
        ("all:/{date:%Y/%m}", "all:/2031/07/x", Some(Below)),
        ("all:/{date:%Y%m%d}", "all:/archive", None),
        ("all:/{date-1d:%Y%m%d}", "all:/{date:%Y%m%d}", Some(Same)),
        ("all:/{date:%Y}", "all:/{date:%Y}-done", None),
        ("all:/{date:%b}", "all:/Jan", Some(Same)),
        ("all:/{date:%d-%A}", "all:/02-Monday", Some(Same)),
        ("all:/in-{date:%b}", "all:/out-Jan", None),
        ("all:/{date:%e}", "all:/ 1", Some(Same)),
        ("all:/u-{username}", "all:/U-bob", Some(Same)),
        ("all:/u-{username}", "all:/v-{username}", None),
        ("all:/{date:%Y}", "all:/{username}/x", Some(Below)),
    ] {
        let relation = view.place(&folder(own)).relation(&view.place(&folder(other)));
        assert_eq!(relation, expected, "{own} {other}");
    }
}

#[test]
fn index_finds_what_comparing_all_folders_finds() {
    let paths = [
        "/",
        "/a",
        "/A/b",
        "/b",
        "/b/c",
        "/7",
        "/{date:%d}",
        "/a/{username}/c",
        "/{username}",
    ];
    let storages = ["all", "part", "deep", "other"];
    let all = storages.map(|storage| paths.map(|path| folder(&format!("{storage}:{path}"))));
    let all = all.as_flattened();

    let mut view = site();
    for (number, at) in all.iter().enumerate() {
        // The first version must leave no entry.
        for at in [&all[0], at] {
            let home = json!({ "home": { "storage": at.storage, "folder": at.path } });
            put(&mut view, Kind::Account, &number.to_string(), &home);
            put(&mut view, Kind::Transfer, &number.to_string(), &json!({ "source": at }));
        }
    }

    for at in all {
        for relation in Relation::ANY {
            let is_related = |number: &usize| view.place(at).relation(&view.place(&all[*number])) == Some(*relation);
            let expected = Vec::from_iter((0..all.len()).filter(is_related));

            for role in [Role::Home, Role::Source] {
                let users = view.folder_users(at, std::slice::from_ref(relation), std::slice::from_ref(&role));
                let mut found = Vec::from_iter(users.map(|user| user.key.name.as_str().parse::<usize>().unwrap()));
                found.sort_unstable();
                assert_eq!(found, expected, "{at} {relation:?} {role:?}");
            }
        }
    }
}

#[test]
fn file_has_an_alias_on_each_storage_that_contains_it() {
    let mut view = View::default();
    for (name, root) in [
        ("own", "/srv/Files"),
        ("above", "/srv"),
        ("below", "/srv/Files/pay"),
        ("beside", "/srv/b"),
    ] {
        let key = ObjectKey::new(Kind::Storage, &Name::parse(name).unwrap());
        let spec = Kind::Storage.deserialize_spec(&serde_json::json!({ "type": "posix", "root": root }));
        view.substitute(&key, Some(spec.unwrap())).unwrap();
    }

    let file = StoragePath::new(
        &Name::parse("own").unwrap(),
        &VirtualPath::parse(b"/pay/A.xml").unwrap(),
    );
    let mut aliases = Vec::from_iter(view.aliases(&file).iter().map(StoragePath::to_string));
    aliases.sort();
    assert_eq!(aliases, ["above:/Files/pay/A.xml", "below:/A.xml"]);
}
