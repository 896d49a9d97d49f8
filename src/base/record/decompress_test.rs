//! Bounds the memory that checking a batch takes, and tries the frames that take an unusual path.
//!
//! Invariant of the allocator: it passes each call on to the system's allocator unchanged.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::io::Write;

use super::*;
use crate::compression::{compress, decompress};
use crate::record::walk_inflated;
use crate::{Batches, RECORD_BATCH_OVERHEAD, test_support};

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

struct ByteCountingAllocator;

// SAFETY: see the invariant above.
unsafe impl GlobalAlloc for ByteCountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get().wrapping_add(layout.size()));
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: ByteCountingAllocator = ByteCountingAllocator;

#[test]
fn small_batch_of_any_client_allocates_little_at_first_and_then_nothing() {
    let mut offences = Vec::new();
    for client in ["java", "librdkafka", "franz-go", "sarama", "kafka-python"] {
        let path = test_support::root().join(format!("client-batches/{client}.batches"));
        let batches = std::fs::read(path).unwrap().into();
        assert_eq!(Batches::of_bytes(&batches).count(), 8);
        for (header, batch) in Batches::of_bytes(&batches).map(Result::unwrap) {
            let codec = header.compression().unwrap();
            KEPT.take();
            let [first, second] = [(); 2].map(|()| {
                ALLOCATED.set(0);
                let reader = InflatedReader::new(codec, &batch[RECORD_BATCH_OVERHEAD..], 2, None).unwrap();
                walk_inflated(reader, header.records_count, i32::MAX, |_| {}).unwrap();
                ALLOCATED.get()
            });
            if first > 128 << 10 || second > 0 {
                offences.push(format!("{client} {codec}: {first} bytes, then {second}"));
            }
            // zstd allocates in C, where nothing counts, so its context must be seen to be kept.
            assert!(codec != Compression::Zstd || kept_size().is_some(), "{client}");
        }
    }
    assert!(offences.is_empty(), "{offences:#?}");
}

#[test]
fn lz4_block_inflates_up_to_the_declared_size_and_no_further() {
    // The smaller limit comes last, when the kept buffer would have room for more.
    for (descriptor, size_max) in [([0x60, 0x70], 4 << 20), ([0x60, 0x40], 64 << 10)] {
        for size in [size_max / 3, size_max, size_max + 1] {
            let plain = vec![7; size];
            let block = lz4_flex::block::compress(&plain);
            let mut frame = LZ4_MAGIC.to_le_bytes().to_vec();
            frame.extend(descriptor);
            frame.push(lz4_header_checksum(&descriptor));
            frame.extend((block.len() as u32).to_le_bytes());
            frame.extend(block);
            frame.extend([0; 4]);
            let inflated = decompress(Compression::Lz4, &frame, usize::MAX).ok();
            assert!(inflated == (size <= size_max).then_some(plain), "{size}");
        }
    }
}

fn zstd_frame(size: usize, window_log: u32) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(window_log).unwrap();
    encoder.write_all(&vec![7; size]).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn large_zstd_window_is_kept_only_while_little_of_it_is_filled() {
    for (size, window_log, is_kept) in [(1000, 23, true), (5 << 20, 23, false), (1000, 27, false)] {
        decompress(Compression::Zstd, &zstd_frame(size, window_log), size).unwrap();
        assert_eq!(kept_size().is_some(), is_kept, "{size} {window_log}");
    }
}

#[test]
fn zstd_frame_that_cannot_be_read_as_a_stream_is_refused() {
    let frame = zstd_frame(1000, 28);
    assert!(zstd::bulk::decompress(&frame, 1000).is_ok());
    assert!(decompress(Compression::Zstd, &frame, 1000).is_err());
}

#[test]
fn gzip_member_is_read_only_if_it_is_whole_and_matches_its_trailer() {
    let builder = flate2::GzBuilder::new().filename("a").comment("b").extra([1]);
    let mut with_fields = builder.write(Vec::new(), flate2::Compression::default());
    with_fields.write_all(b"payload").unwrap();
    let plain = compress(Compression::Gzip, None, b"payload").unwrap();
    let inflate = |bytes: &[u8]| decompress(Compression::Gzip, bytes, 100);
    for member in [plain, with_fields.finish().unwrap()] {
        for end in 0..member.len() {
            assert!(inflate(&member[..end]).is_err(), "{end}");
            // The kept decompressor must have forgotten the failure.
            assert_eq!(inflate(&member).unwrap(), b"payload");
        }
        for at in (0..4).chain(member.len() - 8..member.len()) {
            let mut damaged = member.clone();
            damaged[at] ^= 0x80;
            assert!(inflate(&damaged).is_err(), "{at}");
        }
    }
}
