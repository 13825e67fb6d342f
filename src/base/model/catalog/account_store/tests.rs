use super::*;
use crate::clock::UnixMillis;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn object(name: Name, spec: Account, revision: u64) -> Object<Account> {
    Object {
        name,
        spec,
        revision,
        id: Default::default(),
        changed_by: "root@node-1".to_owned(),
        changed_at: UnixMillis(5),
    }
}

#[test]
fn cache_distinguishes_versions_across_views() {
    let with_limit = |max| Account {
        max_sessions: Some(max),
        ..Account::default()
    };
    let mut accounts = Accounts::default();
    accounts.insert(name("alice"), Arc::new(object(name("alice"), with_limit(1), 1)));
    let before = accounts.clone();
    let max_sessions = |accounts: &Accounts| accounts.get("alice").unwrap().spec.max_sessions;
    assert_eq!(max_sessions(&accounts), Some(1));
    accounts.insert(name("alice"), Arc::new(object(name("alice"), with_limit(2), 2)));
    for _ in 0..2 {
        assert_eq!((max_sessions(&accounts), max_sessions(&before)), (Some(2), Some(1)));
    }
    accounts.remove("alice");
    assert_eq!((accounts.get("alice"), max_sessions(&before)), (None, Some(1)));
}

#[test]
fn cache_retains_used_accounts_and_is_bounded() {
    let mut accounts = Accounts::default();
    for number in 0..ACCOUNT_CACHE_CAPACITY + 1_000 {
        let name = name(&format!("partner-{number}"));
        accounts.insert(name.clone(), Arc::new(object(name, Account::default(), 1)));
    }
    let first = accounts.get("partner-0").unwrap();
    assert!(Arc::ptr_eq(&first, &accounts.get("partner-0").unwrap()));
    for account in accounts.iter() {
        accounts.get(&account.name).unwrap();
    }
    let slots = accounts.cache.slots.get().unwrap();
    let occupied = slots.iter().filter(|slot| slot.read().is_some()).count();
    assert_eq!(slots.len(), ACCOUNT_CACHE_CAPACITY);
    assert!(occupied > ACCOUNT_CACHE_CAPACITY / 2, "{occupied}");
}
