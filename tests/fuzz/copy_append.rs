//! A copy append and its answer. The first byte is the size of the tagged field, and batches follow that.
#![no_main]

use bytes::Bytes;
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend};
use kavka_log::CopiedBatches;
use kavka_protocol::private_tags::{COPIED_BATCHES_TAG, COPY_TAG};
use kavka_record::checksum::batch_crc;
use kavka_record::{Batches, CRC_OFFSET};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let split = input.split_first();
    let Some((field, rest)) = split.and_then(|(size, rest)| rest.split_at_checked((*size).into())) else {
        return;
    };
    // The fuzzer would never guess a checksum.
    let (mut batches, mut position) = (rest.to_vec(), 0);
    for (header, bytes) in Batches::new(rest).map_while(Result::ok) {
        if header.magic == 2 {
            batches[position + CRC_OFFSET..][..4].copy_from_slice(&batch_crc(bytes).to_be_bytes());
        }
        position += bytes.len();
    }
    let tags = [
        (COPY_TAG, Bytes::copy_from_slice(field)),
        (COPIED_BATCHES_TAG, batches.into()),
    ]
    .into();
    let _ = CopyAnswer::in_tags(&tags);
    let Ok(Some(append)) = CopyAppend::in_tags(&tags) else {
        return;
    };
    assert_eq!(append.to_tags(), tags);
    let mut end = append.expected_end;
    for header in CopiedBatches::check(&append)
        .iter()
        .flat_map(CopiedBatches::headers)
    {
        assert!(end <= header.base_offset && header.base_offset < header.next_offset());
        end = header.next_offset();
    }
});
