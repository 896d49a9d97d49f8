//! Edits the backup in tests/golden and reads it, for the fuzz target and its seeded twin.
//!
//! The checksums, hashes and keys are made right again after the edits, or none would reach a parser.
#![allow(clippy::unwrap_used)]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use serde_json::{Value, json};

use super::Backup;
use super::format::{Key, sha256};
use kavka_buckets::{Bucket, StoreError, StoreResult, Upload, is_plain_key, too_large};
use kavka_copying::completeness::OnLoss;
use kavka_io::clock::SystemClock;
use kavka_record::checksum::batch_crc;
use kavka_record::{Batches, CRC_OFFSET};

const FOLDER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../tests/golden/backup-1/store"
);
const PREFIX: &str = "prod/";
const EDITS_MAX: usize = 12;
const NUMBERS: [i64; 8] = [-1, 0, 1, 255, 1 << 31, (1 << 62) - 1, i64::MAX, i64::MIN];
const PATHS: [&str; 4] = ["../", "/", "cluster/../../", "topics/../../../../../a/"];

type Objects = BTreeMap<String, Vec<u8>>;

static KEPT: LazyLock<Objects> = LazyLock::new(|| {
    let (mut objects, mut paths) = (Objects::new(), vec![std::path::PathBuf::from(FOLDER)]);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let key = path.strip_prefix(FOLDER).unwrap().display().to_string();
            objects.insert(key, std::fs::read(path).unwrap());
        }
    }
    objects
});

/// Returns all that `list` and `verify` say. An edit has a byte for its object, one for its kind, two for its
/// place, and one for the length of its data, which follows.
pub fn read_edited(mut input: &[u8]) -> String {
    let mut objects = KEPT.clone();
    for _ in 0..EDITS_MAX {
        let Some((&[object, kind, high, low, length], rest)) = input.split_first_chunk() else {
            break;
        };
        let data;
        (data, input) = rest.split_at(rest.len().min(length.into()));
        let bytes = objects
            .values_mut()
            .nth(usize::from(object) % KEPT.len())
            .unwrap();
        edit(bytes, kind.into(), u16::from_be_bytes([high, low]).into(), data);
    }
    let mut store = Edited {
        waiting: objects,
        ..Edited::default()
    };
    KEPT.keys().for_each(|key| store.seal(key));
    let said = Rc::new(RefCell::new(Vec::new()));
    let lines = said.clone();
    let backup = Backup {
        url: PREFIX.to_owned(),
        bucket: Arc::new(store),
        prefix: PREFIX.to_owned(),
        clock: Arc::new(SystemClock::new()),
        print: Box::new(move |line| lines.borrow_mut().push(line.to_string())),
        print_remark: Box::new(|_| {}),
        second: Duration::from_secs(1),
        budgets: Default::default(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let listed = runtime.block_on(backup.list(None, 10));
    let first_ms = listed.as_ref().map_or(0, |times| times[0].at_ms);
    let verdicts = [Some(first_ms), None].map(|at_ms| runtime.block_on(backup.verify(at_ms, OnLoss::Fail)));
    format!("{}\n{:?}\n{verdicts:?}", said.take().join("\n"), listed.err())
}

/// Visits the parts of a value before the value itself.
fn visit(value: &mut Value, visitor: &mut dyn FnMut(&mut Value)) {
    match value {
        Value::Array(parts) => parts.iter_mut().for_each(|it| visit(it, visitor)),
        Value::Object(parts) => parts.values_mut().for_each(|it| visit(it, visitor)),
        _ => {}
    }
    visitor(value);
}

fn edit(bytes: &mut Vec<u8>, kind: usize, place: usize, data: &[u8]) {
    let (kind, choice) = (kind % 8, kind / 8);
    let Some(mut document) = serde_json::from_slice(bytes).ok().filter(|_| kind > 0) else {
        let start = place % (bytes.len() + 1);
        let end = bytes
            .len()
            .min(start + if kind == 0 { choice } else { data.len() });
        return drop(bytes.splice(start..end, data.iter().copied()));
    };
    let mut values = Vec::new();
    visit(&mut document, &mut |it| values.push(it.clone()));
    let place = place % values.len();
    let new = match (&values[place], kind) {
        (_, 1) => serde_json::from_slice(data).unwrap_or_default(),
        (_, 2) => values[(place + choice) % values.len()].clone(),
        (Value::Number(it), 3 | 4) => json!(it.as_i64().map(|it| it.wrapping_add(choice as i64 % 8 - 4))),
        (Value::String(_), 3) => json!(String::from_utf8_lossy(data)),
        (Value::String(_), 4) => json!(KEPT.keys().cycle().nth(choice)),
        (Value::String(it), 5) => json!(PATHS[choice % PATHS.len()].to_owned() + it),
        (Value::String(it), _) => {
            json!(PATHS[choice % PATHS.len()].to_owned() + it.rsplit('/').next().unwrap())
        }
        (Value::Array(it), _) => it
            .iter()
            .cycle()
            .skip(choice)
            .take(it.len().min(9) + kind % 3)
            .skip(1)
            .cloned()
            .collect(),
        _ => json!(NUMBERS[choice % NUMBERS.len()]),
    };
    let mut places = 0..;
    visit(&mut document, &mut |it| {
        if places.next() == Some(place) {
            *it = new.clone();
        }
    });
    *bytes = document.to_string().into();
}

fn mend_checksums(mut runs: &mut [u8]) {
    while let Some((&mut [.., a, b, c, d], rest)) = runs.split_first_chunk_mut::<8>() {
        let (length, mut position) = (rest.len().min(u32::from_be_bytes([a, b, c, d]) as usize), 0);
        let batches = rest[..length].to_vec();
        for (header, batch) in Batches::new(&batches).map_while(Result::ok) {
            if header.magic == 2 {
                rest[position + CRC_OFFSET..][..4].copy_from_slice(&batch_crc(batch).to_be_bytes());
            }
            position += batch.len();
        }
        runs = &mut rest[length..];
    }
}

/// A store that fails the test if a reader writes, leaves the backup or would take any amount of memory.
#[derive(Default)]
struct Edited {
    waiting: Objects,
    new_keys: BTreeMap<String, String>,
    sealed: Objects,
}

impl Edited {
    /// Gives the object its new key, after those that it names.
    fn seal(&mut self, key: &str) {
        let Some(mut bytes) = self.waiting.remove(key) else {
            return;
        };
        if let Ok(mut document) = serde_json::from_slice(&bytes) {
            visit(&mut document, &mut |it| self.mend(it));
            bytes = document.to_string().into();
        } else {
            mend_checksums(&mut bytes);
        }
        let new = Key::parse(key).map_or(key.to_owned(), |it| key.replace(it.sha256, &sha256(&bytes)));
        self.new_keys.insert(key.to_owned(), new.clone());
        self.sealed.insert(new, bytes);
    }

    fn mend(&mut self, value: &mut Value) {
        if let Some(content) = value.get("content") {
            value["sha256"] = sha256(content.to_string().as_bytes()).into();
        }
        let key = value["key"].as_str().unwrap_or_default().to_owned();
        self.seal(&key);
        if let Some(new) = self.new_keys.get(&key) {
            value["key"] = json!(new);
            // A size that was edited stays wrong.
            if KEPT.values().any(|it| value["bytes"] == it.len()) {
                value["bytes"] = json!(self.sealed[new].len());
            }
        }
    }
}

fn within_backup(path: &str) -> &str {
    assert!(
        path.starts_with(PREFIX) && is_plain_key(path.trim_end_matches('/')),
        "{path} lies outside the backup"
    );
    &path[PREFIX.len()..]
}

impl Bucket for Edited {
    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        let keys = self
            .sealed
            .keys()
            .filter(|key| key.starts_with(within_backup(folder)));
        Box::pin(stream::iter(keys.map(|key| Ok(format!("{PREFIX}{key}")))))
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>> {
        assert!(range.is_none() && bytes_max <= 128 << 20, "{range:?} {bytes_max}");
        Box::pin(std::future::ready(match self.sealed.get(within_backup(key)) {
            Some(bytes) if bytes.len() > bytes_max => Err(too_large(bytes_max)),
            Some(bytes) => Ok(bytes.clone().into()),
            None => Err(StoreError::Missing(key.to_owned())),
        }))
    }

    fn create<'a>(&'a self, key: &'a str, _: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        panic!("a reader writes {key}")
    }

    fn create_new<'a>(&'a self, key: &'a str, _: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        panic!("a reader writes {key}")
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        panic!("a reader deletes {keys:?}")
    }
}
