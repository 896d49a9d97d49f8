//! Metadata logs and snapshots that Apache Kafka wrote (`tests/golden`), replayed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use bytes::Bytes;
use serde_json::Value;

use super::batch_loader::BatchLoader;
use super::image_records::image_to_records;
use super::test_support::*;
use super::{MetadataDelta, MetadataImage, MetadataProvenance};
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_record::{Batches, records_of};

/// Checkpoints but the first, with their end offset and epoch.
fn checkpoints_of(folder: &str) -> Vec<(i64, i32, PathBuf)> {
    let mut checkpoints = Vec::new();
    for entry in std::fs::read_dir(metadata_dir(folder)).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if let Some(id) = name.strip_suffix(".checkpoint") {
            let (offset, epoch) = id.split_once('-').unwrap();
            let offset: i64 = offset.parse().unwrap();
            if offset > 0 {
                checkpoints.push((offset, epoch.parse().unwrap(), path));
            }
        }
    }
    checkpoints.sort();
    checkpoints
}

fn image_before(folder: &str, end_offset: i64) -> Arc<MetadataImage> {
    let mut loader = BatchLoader::new(Arc::new(MetadataImage::empty()));
    let batches: Vec<_> = log_of(folder)
        .into_iter()
        .filter(|batch| batch.last_offset < end_offset)
        .collect();
    replay(&mut loader, &batches);
    loader.image().clone()
}

fn kinds(records: impl Iterator<Item = MetadataRecord>) -> Vec<&'static str> {
    let mut kinds: Vec<&'static str> = records.map(|record| record.name()).collect();
    kinds.dedup();
    kinds
}

fn records_of_checkpoint(path: &Path) -> Vec<(MetadataRecord, i16)> {
    let bytes = Bytes::from(std::fs::read(path).unwrap());
    let mut all = Vec::new();
    let mut position = 0;
    for batch in Batches::new(&bytes) {
        let (header, slice) = batch.unwrap();
        let batch = bytes.slice(position..position + slice.len());
        position += slice.len();
        if !header.is_control() {
            for record in records_of(&batch).unwrap() {
                all.push(MetadataRecord::decode_framed(record.unwrap().value.unwrap()).unwrap());
            }
        }
    }
    all
}

#[test]
fn every_golden_log_replays_without_a_fault() {
    for folder in FOLDERS {
        let image = image_of(folder);
        assert!(!image.topics.is_empty(), "{folder}");
        assert!(!image.cluster.brokers.is_empty(), "{folder}");
    }
}

#[test]
fn snapshot_of_the_image_has_kafkas_records_in_kafkas_order() {
    let mut compared = 0;
    for folder in FOLDERS {
        for (end_offset, _, path) in checkpoints_of(folder) {
            let image = image_before(folder, end_offset);
            assert_eq!(image.offset(), end_offset - 1, "{folder}");
            let theirs = records_of_checkpoint(&path);
            let ours: Vec<_> = image_to_records(&image).collect();
            let order = |records: &[(MetadataRecord, i16)]| {
                let kinds = kinds(records.iter().map(|(record, _)| record.clone()));
                // Topics alternate with their partitions: the order of the first mentions is what is
                // compared.
                let mut firsts: Vec<&'static str> = Vec::new();
                for kind in kinds {
                    if !firsts.contains(&kind) {
                        firsts.push(kind);
                    }
                }
                firsts
            };
            assert_eq!(order(&ours), order(&theirs), "{}", path.display());
            assert_eq!(
                framed(ours.into_iter()),
                framed(theirs.into_iter()),
                "{}",
                path.display()
            );
            compared += 1;
        }
    }
    assert!(compared >= 4, "only {compared} checkpoints were compared");
}

#[test]
fn checkpoint_and_the_log_after_it_make_the_image_of_the_whole_log() {
    for folder in FOLDERS {
        for (end_offset, epoch, path) in checkpoints_of(folder) {
            let stale = image_before(folder, end_offset / 2);
            for previous in [Arc::new(MetadataImage::empty()), stale] {
                let mut delta = MetadataDelta::for_snapshot(previous);
                for (record, _) in records_of_checkpoint(&path) {
                    delta.replay(&record).unwrap();
                }
                delta.finish_snapshot();
                let whole = image_before(folder, end_offset);
                let provenance = MetadataProvenance {
                    last_contained_offset: end_offset - 1,
                    last_contained_epoch: epoch,
                    ..whole.provenance
                };
                let mut loaded = delta.apply(provenance);
                loaded.provenance = whole.provenance;
                assert_same(&loaded, &whole, folder);

                let mut loader = BatchLoader::new(Arc::new(loaded));
                let rest: Vec<_> = log_of(folder)
                    .into_iter()
                    .filter(|batch| batch.base_offset >= end_offset)
                    .collect();
                replay(&mut loader, &rest);
                assert_same(loader.image(), &image_of(folder), folder);
            }
        }
    }
}

fn answers(file: &str) -> Value {
    serde_json::from_slice(&std::fs::read(golden().join(file)).unwrap()).unwrap()
}

fn id_text(id: uuid::Uuid) -> String {
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(id.as_bytes())
}

fn numbers(value: &Value) -> Vec<i32> {
    value
        .as_array()
        .unwrap()
        .iter()
        .map(|id| id.as_i64().unwrap() as i32)
        .collect()
}

fn assert_topics(image: &MetadataImage, answers: &Value) {
    let topics = answers["topics"].as_object().unwrap();
    assert_eq!(topics.len(), image.topics.len());
    for (name, expected) in topics {
        let topic = image
            .topics
            .by_name(name)
            .unwrap_or_else(|| panic!("no topic {name}"));
        assert_eq!(id_text(topic.id), expected["topicId"].as_str().unwrap(), "{name}");
        let partitions = expected["partitions"].as_array().unwrap();
        assert_eq!(partitions.len(), topic.partitions.len(), "{name}");
        for partition in partitions {
            let index = partition["partition"].as_i64().unwrap() as i32;
            let registration = &topic.partitions[&index];
            assert_eq!(
                registration.replicas,
                numbers(&partition["replicas"]),
                "{name}-{index}"
            );
        }
    }
}

#[test]
fn image_of_single_says_what_the_broker_said_to_an_admin_client() {
    let image = image_of("single");
    let answers = answers("single/known/answers.json");
    assert_topics(&image, &answers);

    let features = answers["features"].as_object().unwrap();
    for (name, level) in features.iter().filter(|(name, _)| *name != "kraft.version") {
        assert_eq!(
            i64::from(image.features.level(name)),
            level.as_i64().unwrap(),
            "{name}"
        );
    }

    // The broker's own settings come on top of the file's, which the metadata does not know.
    for (resource, settings) in answers["configs"].as_object().unwrap() {
        let resource = match resource.split_once(' ').unwrap() {
            ("BROKER", "(default)") => ConfigResource::broker_default(),
            ("GROUP", name) => ConfigResource::new(ConfigResourceType::Group, name),
            ("CLIENT_METRICS", name) => ConfigResource::new(ConfigResourceType::ClientMetrics, name),
            _ => continue,
        };
        let ours = image.configs.get(&resource).unwrap();
        let ours: BTreeMap<&str, &str> = ours
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        let theirs: BTreeMap<&str, &str> = settings
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str().unwrap()))
            .collect();
        assert_eq!(ours, theirs, "{resource:?}");
    }

    assert_eq!(image.acls.by_id.len(), answers["acls"].as_array().unwrap().len());
    let users: Vec<String> = answers["scram"].as_object().unwrap().keys().cloned().collect();
    let mut ours: Vec<String> = image
        .scram
        .by_mechanism_and_user
        .keys()
        .map(|(_, user)| user.to_string())
        .collect();
    ours.sort();
    assert_eq!(ours, users);
    assert_eq!(
        image.client_quotas.by_entity.len(),
        answers["quotas"].as_object().unwrap().len()
    );
}

#[test]
fn image_of_a_cluster_has_the_topics_that_the_brokers_named() {
    for node in ["cluster3/node-1", "cluster3/node-2", "cluster3/node-3"] {
        assert_topics(
            &image_of(node),
            &answers("cluster3/known/answers-3-broker-3-back.json"),
        );
    }
}
