//! Turns an image into the records of a snapshot, in Kafka's order.
//!
//! Pure. Everything in the image is written, including the parts that kavka does not act on.

use kavka_protocol::StrBytes;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{
    AccessControlEntryRecord, ConfigRecord, FeatureLevelRecord, ProducerIdsRecord, TopicRecord,
    UserScramCredentialRecord,
};

use super::acls::AclsImage;
use super::client_quotas::{ClientQuotasImage, quota_record};
use super::cluster::ClusterImage;
use super::configs::ConfigsImage;
use super::delegation_tokens::DelegationTokensImage;
use super::features::FeaturesImage;
use super::image::MetadataImage;
use super::scram::ScramImage;
use super::topics::TopicsImage;
use kavka_concepts::metadata_version::MetadataVersion;

/// A `VersionedRecord` is a record and the version in which it is encoded. Most records have this one.
const FIRST_VERSION: i16 = 0;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The parts of the image that can be large are turned into records only as the iterator is read.
pub fn image_to_records(image: &MetadataImage) -> impl Iterator<Item = VersionedRecord> + '_ {
    let metadata_version = image.features.metadata_version_or_minimum();
    let elr_enabled = image.features.is_elr_enabled();
    features(&image.features)
        .into_iter()
        .chain(cluster(&image.cluster, metadata_version))
        .chain(topics(&image.topics, metadata_version, elr_enabled))
        .chain(configs(&image.configs))
        .chain(client_quotas(&image.client_quotas))
        .chain(producer_ids(image.producer_ids.next_producer_id))
        .chain(acls(&image.acls))
        .chain(scram(&image.scram))
        .chain(delegation_tokens(&image.delegation_tokens))
}

pub fn feature_level_record(name: &str, level: i16) -> VersionedRecord {
    let record = FeatureLevelRecord {
        name: text(name),
        feature_level: level,
        ..FeatureLevelRecord::default()
    };
    (record.into(), FIRST_VERSION)
}

fn features(features: &FeaturesImage) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    if let Some(version) = features.metadata_version {
        records.push(feature_level_record(
            MetadataVersion::FEATURE_NAME,
            version.level(),
        ));
    }
    for (name, level) in &features.finalized {
        records.push(feature_level_record(name, *level));
    }
    records
}

fn cluster(cluster: &ClusterImage, version: MetadataVersion) -> Vec<VersionedRecord> {
    let mut records: Vec<VersionedRecord> = Vec::new();
    for broker in cluster.brokers.values() {
        let (record, record_version) = broker.to_record(version);
        records.push((record.into(), record_version));
    }
    if version.is_controller_registration_supported() {
        for controller in cluster.controllers.values() {
            records.push((controller.to_record().into(), FIRST_VERSION));
        }
    }
    records
}

fn topics(
    topics: &TopicsImage,
    version: MetadataVersion,
    elr_enabled: bool,
) -> impl Iterator<Item = VersionedRecord> + '_ {
    topics.sorted_by_name().into_iter().flat_map(move |topic| {
        let record = TopicRecord {
            name: text(&topic.name),
            topic_id: topic.id,
            ..TopicRecord::default()
        };
        let partitions = topic.partitions.iter().map(move |(partition, registration)| {
            let (record, record_version) = registration.to_record(topic.id, *partition, version, elr_enabled);
            (record.into(), record_version)
        });
        std::iter::once((record.into(), FIRST_VERSION)).chain(partitions)
    })
}

fn configs(configs: &ConfigsImage) -> impl Iterator<Item = VersionedRecord> + '_ {
    configs.iter().flat_map(|(resource, settings)| {
        settings.iter().map(move |(name, value)| {
            let record = ConfigRecord {
                resource_type: resource.resource_type.id(),
                resource_name: text(&resource.name),
                name: text(name),
                value: Some(text(value)),
                ..ConfigRecord::default()
            };
            (record.into(), FIRST_VERSION)
        })
    })
}

fn client_quotas(quotas: &ClientQuotasImage) -> impl Iterator<Item = VersionedRecord> + '_ {
    quotas.by_entity.iter().flat_map(|(entity, values)| {
        values
            .iter()
            .map(move |(key, value)| (quota_record(entity, key, Some(*value)).into(), FIRST_VERSION))
    })
}

fn producer_ids(next_producer_id: i64) -> Option<VersionedRecord> {
    if next_producer_id < 0 {
        return None;
    }
    // The image does not keep the owner of the last block.
    let record = ProducerIdsRecord {
        broker_id: -1,
        broker_epoch: -1,
        next_producer_id,
        ..ProducerIdsRecord::default()
    };
    Some((record.into(), FIRST_VERSION))
}

fn acls(acls: &AclsImage) -> impl Iterator<Item = VersionedRecord> + '_ {
    acls.by_id.iter().map(|(id, entry)| {
        let record = AccessControlEntryRecord {
            id: *id,
            resource_type: entry.resource_type,
            resource_name: text(&entry.resource_name),
            pattern_type: entry.pattern_type,
            principal: text(&entry.principal),
            host: text(&entry.host),
            operation: entry.operation,
            permission_type: entry.permission_type,
            ..AccessControlEntryRecord::default()
        };
        (record.into(), FIRST_VERSION)
    })
}

fn scram(scram: &ScramImage) -> impl Iterator<Item = VersionedRecord> + '_ {
    scram
        .by_mechanism_and_user
        .iter()
        .map(|((mechanism, user), credential)| {
            let record = UserScramCredentialRecord {
                name: text(user),
                mechanism: *mechanism,
                salt: credential.salt.clone(),
                stored_key: credential.stored_key.clone(),
                server_key: credential.server_key.clone(),
                iterations: credential.iterations,
                ..UserScramCredentialRecord::default()
            };
            (record.into(), FIRST_VERSION)
        })
}

fn delegation_tokens(tokens: &DelegationTokensImage) -> impl Iterator<Item = VersionedRecord> + '_ {
    tokens
        .by_token_id
        .iter()
        .map(|(token_id, token)| token.to_record(token_id))
}

#[cfg(test)]
#[path = "image_records_test.rs"]
mod image_records_test;
