use super::SharedMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[test]
fn clone_then_change_leaves_the_clone_as_it_was() {
    let mut map: SharedMap<i32, String> = SharedMap::new();
    for key in 0..1000 {
        assert_eq!(map.insert(key, key.to_string()), None);
    }
    let before = map.clone();
    assert_eq!(map.remove(&7).as_deref(), Some("7"));
    assert_eq!(map.remove(&7), None);
    *map.get_mut(&8).unwrap() = "eight".to_owned();
    assert_eq!(map.insert(2000, "new".to_owned()), None);
    assert_eq!(map.insert(9, "nine".to_owned()).as_deref(), Some("9"));

    assert_eq!(before.len(), 1000);
    assert_eq!(before.get(&7).map(String::as_str), Some("7"));
    assert_eq!(before.get(&8).map(String::as_str), Some("8"));
    assert!(!before.contains_key(&2000));
    assert_eq!(map.len(), 1000);
    assert_eq!(map.get(&8).map(String::as_str), Some("eight"));
    assert_ne!(map, before);
}

#[test]
fn change_to_a_clone_copies_a_few_entries_only() {
    let mut map: SharedMap<i32, Arc<()>> = SharedMap::new();
    let marker = Arc::new(());
    for key in 0..64_000 {
        map.insert(key, marker.clone());
    }
    let before = map.clone();
    let references = Arc::strong_count(&marker);
    map.remove(&1);
    let copied = Arc::strong_count(&marker) - references;
    assert!(copied > 0 && copied < 50, "{copied} entries were copied");
    drop(before);
}

#[test]
fn get_mut_of_an_absent_key_is_none_and_shares_on() {
    let mut map: SharedMap<i32, i32> = SharedMap::new();
    map.insert(1, 1);
    let clone = map.clone();
    assert!(map.get_mut(&5).is_none());
    assert_eq!(map, clone);
    assert_eq!(map.iter().count(), 1);
}

#[test]
fn ranges_and_changes_agree_with_a_plain_map() {
    let mut random = fastrand::Rng::with_seed(1);
    let (mut map, mut model) = (SharedMap::new(), BTreeMap::new());
    for round in 0..400 {
        let (map_before, model_before) = (map.clone(), model.clone());
        for _ in 0..random.usize(..30) {
            let (key, value) = (random.u32(..1500), random.u8(..3));
            // The map first grows and then shrinks.
            match random.usize(..300) < round {
                true => assert_eq!(map.remove(&key), model.remove(&key)),
                false => assert_eq!(map.insert(key, value), model.insert(key, value)),
            }
        }
        let keys: BTreeSet<_> = model.keys().chain(model_before.keys()).collect();
        let changes = keys
            .into_iter()
            .map(|key| (key, model_before.get(key), model.get(key)));
        assert!(
            map.changes_since(&map_before)
                .eq(changes.filter(|(_, old, new)| old != new))
        );
        assert_eq!(map == map_before, model == model_before);
        let key = random.u32(..1600);
        assert!(map.range(key..).eq(model.range(key..)));
        assert!(map.range(key..=key + 20).eq(model.range(key..=key + 20)));
        assert_eq!(map.range(..key).next_back(), model.range(..key).next_back());
    }
}

#[test]
fn map_asks_no_more_of_its_callers_than_a_plain_one() {
    fn has_auto_traits<T: Send + Sync + Unpin>() {}
    fn compares<K: PartialEq + std::fmt::Debug>(map: &SharedMap<K, ()>) {
        assert_eq!(*map, map.clone());
    }
    has_auto_traits::<SharedMap<Arc<str>, Arc<String>>>();
    compares(&SharedMap::from_iter([(1, ())]));
}
