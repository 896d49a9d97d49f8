use proptest::collection::vec;
use proptest::prelude::*;

use super::chunks::{ChunkIndex, decode_ends, encode_sizes};
use super::indexes::Indexes;
use super::keys::{Object, ObjectKeys};
use super::manifest::Manifest;
use crate::RemoteSegment;
use crate::store::test_support::Sample;
use kavka_concepts::TopicPartition;
use kavka_config::store_settings::CustomFields;

fn segment() -> RemoteSegment {
    RemoteSegment::clone(&Sample::new(0..9, 0..9, 1).segment)
}

#[test]
fn custom_metadata_that_is_too_large_loses_what_can_be_computed() {
    let (keys, all) = (
        ObjectKeys::of(&segment(), "prefix/").unwrap(),
        CustomFields {
            size: true,
            prefix: true,
            key: true,
        },
    );
    let custom_metadata = keys.custom_metadata(all, 1, 20).unwrap();
    assert_eq!(
        ObjectKeys::of(
            &RemoteSegment {
                custom_metadata,
                ..segment()
            },
            "other/"
        )
        .unwrap(),
        keys
    );
    assert!(keys.custom_metadata(all, 1, 5).is_err());
}

proptest! {
    #[test]
    fn no_key_leads_out(topic in "[a./]{0,5}", prefix in "[a./]{0,6}", noise in vec(0u8..6, 0..9), is_noise: bool) {
        let tagged = [&[1, 1, prefix.len() as u8 + 1, prefix.len() as u8 + 1], prefix.as_bytes()].concat();
        let custom_metadata = Some(if is_noise { noise } else { tagged }.into());
        let segment = RemoteSegment { partition: TopicPartition::new(topic, 0), custom_metadata, ..segment() };
        if let Ok(keys) = ObjectKeys::of(&segment, "") {
            let path = std::path::PathBuf::from(keys.key(Object::Log));
            prop_assert!(path.components().all(|it| matches!(it, std::path::Component::Normal(_))));
        }
    }

    #[test]
    fn chunk_sizes_come_back(sizes in vec(prop_oneof![1u32..300, 1u32..1 << 26], 0..20)) {
        let ends = Vec::from_iter((1..=sizes.len()).map(|count| sizes[..count].iter().sum::<u32>()));
        let index = ChunkIndex { chunk_bytes: 1, file_bytes: ends.len() as u64, is_compressed: true, is_encrypted: false, ends };
        prop_assert_eq!(decode_ends(&encode_sizes(&index).unwrap(), index.file_bytes), Some(index.ends));
    }

    #[test]
    fn any_manifest_is_refused_or_has_bounded_blocks(chunk_bytes in prop_oneof![0u64..2000, any::<u64>()], position: u64, is_compressed: bool, sizes in vec(0u8..5, 0..16)) {
        use base64::Engine as _;
        let segment = segment();
        let sizes = base64::engine::general_purpose::STANDARD.encode(zstd::bulk::compress(&sizes, 1).unwrap());
        let place = serde_json::json!({"position": position >> (position % 64), "size": 1});
        let json = serde_json::json!({
            "version": "1",
            "compression": is_compressed,
            "chunkIndex": {"type": "variable", "originalChunkSize": chunk_bytes, "originalFileSize": segment.size_bytes, "transformedChunks": sizes},
            "segmentIndexes": {"offset": place, "timestamp": place, "producerSnapshot": place, "leaderEpoch": place, "transaction": null},
        });
        if let Ok(Manifest { chunks, .. }) = Manifest::parse(json.to_string().as_bytes(), &segment) {
            prop_assert!(chunks.blocks(0..u64::MAX).all(|block| chunks.cost(&block) < 1 << 20));
        }
    }

    #[test]
    fn any_index_is_refused_or_stays_in_the_segment(offsets in vec(prop_oneof![9 => Just(0u8), 1 => any::<u8>()], 0..25), rest in vec(any::<u8>(), 0..70)) {
        let segment = segment();
        prop_assert!(rest.len() % 12 == 0 || Indexes::parse(&segment, &[], &rest, &rest).is_err());
        let entry = Indexes::parse(&segment, &offsets, &[], &[]).ok().and_then(|it| it.before_offset(i64::MAX));
        prop_assert!(entry.is_none_or(|entry| entry.offset < 9 && entry.position < segment.size_bytes));
    }
}
