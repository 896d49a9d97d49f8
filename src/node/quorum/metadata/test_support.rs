//! For tests: the metadata logs that Apache Kafka wrote (`tests/golden`), and their images.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::MetadataImage;
use super::batch_loader::BatchLoader;
use super::image_records::image_to_records;
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_raft::CommittedBatch;
use kavka_record::{Batches, records_of};

pub const FOLDERS: [&str; 6] = [
    "single",
    "cluster3/node-1",
    "cluster3/node-2",
    "cluster3/node-3",
    "crash",
    "old-3.9",
];

pub(crate) fn golden() -> PathBuf {
    kavka_test_support::repository().join("tests/golden")
}

pub(crate) fn metadata_dir(folder: &str) -> PathBuf {
    golden().join(folder).join("data/__cluster_metadata-0")
}

/// All batches of a log segment or checkpoint, control batches with no records.
pub(crate) fn batches_of(path: &Path) -> Vec<CommittedBatch> {
    let bytes = Bytes::from(std::fs::read(path).unwrap());
    let mut batches = Vec::new();
    let mut position = 0;
    for batch in Batches::new(&bytes) {
        let (header, slice) = batch.unwrap();
        let batch = bytes.slice(position..position + slice.len());
        position += slice.len();
        let records = if header.is_control() {
            Vec::new()
        } else {
            records_of(&batch)
                .unwrap()
                .map(|record| {
                    MetadataRecord::decode_framed(record.unwrap().value.unwrap())
                        .unwrap()
                        .0
                })
                .collect()
        };
        batches.push(CommittedBatch {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            epoch: header.partition_leader_epoch,
            append_timestamp: header.max_timestamp,
            size_in_bytes: slice.len(),
            records,
        });
    }
    batches
}

pub fn log_of(folder: &str) -> Vec<CommittedBatch> {
    batches_of(&metadata_dir(folder).join("00000000000000000000.log"))
}

pub(crate) fn replay(loader: &mut BatchLoader, batches: &[CommittedBatch]) {
    for batch in batches {
        let (mut ready, mut faults) = (Vec::new(), Vec::new());
        loader.load_batch(batch, &mut ready, &mut faults);
        assert!(faults.is_empty(), "{faults:?}");
        loader.flush();
    }
}

pub fn image_of(folder: &str) -> Arc<MetadataImage> {
    let mut loader = BatchLoader::new(Arc::new(MetadataImage::empty()));
    replay(&mut loader, &log_of(folder));
    loader.image().clone()
}

/// Lists whose order is that of a Java hash map, sorted.
pub(crate) fn canonical(record: MetadataRecord) -> MetadataRecord {
    match record {
        MetadataRecord::RegisterBroker(mut record) => {
            record.features.sort_by(|left, right| left.name.cmp(&right.name));
            record
                .end_points
                .sort_by(|left, right| left.name.cmp(&right.name));
            record.into()
        }
        MetadataRecord::RegisterController(mut record) => {
            record.features.sort_by(|left, right| left.name.cmp(&right.name));
            record
                .end_points
                .sort_by(|left, right| left.name.cmp(&right.name));
            record.into()
        }
        MetadataRecord::ClientQuota(mut record) => {
            record
                .entity
                .sort_by(|left, right| left.entity_type.cmp(&right.entity_type));
            record.into()
        }
        other => other,
    }
}

pub(crate) fn framed(records: impl Iterator<Item = (MetadataRecord, i16)>) -> Vec<String> {
    let mut all: Vec<String> = records
        .map(|(record, version)| {
            let record = canonical(record);
            let mut bytes = BytesMut::new();
            record.encode_framed(version, &mut bytes).unwrap();
            format!("{} {} {:02x?}", record.name(), version, &bytes[..])
        })
        .collect();
    all.sort();
    all
}

/// Part by part, so that a difference can be read. Brokers apart: their lists have a hash map's order.
pub fn assert_same(left: &MetadataImage, right: &MetadataImage, what: &str) {
    assert_eq!(left.features, right.features, "{what}");
    assert_eq!(left.topics, right.topics, "{what}");
    assert_eq!(left.configs, right.configs, "{what}");
    assert_eq!(left.client_quotas, right.client_quotas, "{what}");
    assert_eq!(left.producer_ids, right.producer_ids, "{what}");
    assert_eq!(left.acls, right.acls, "{what}");
    assert_eq!(left.scram, right.scram, "{what}");
    assert_eq!(left.delegation_tokens, right.delegation_tokens, "{what}");
    let framed_cluster = |image: &MetadataImage| {
        framed(image_to_records(image).filter(|(record, _)| {
            matches!(
                record,
                MetadataRecord::RegisterBroker(_) | MetadataRecord::RegisterController(_)
            )
        }))
    };
    assert_eq!(framed_cluster(left), framed_cluster(right), "{what}");
}
