//! The checksum of a batch of magic 2. Pure.
//!
//! Each replica checks every byte that it appends, so this uses the processor's vector instructions.

use crc_fast::CrcAlgorithm;

use crate::record_batch::ATTRIBUTES_OFFSET;

/// The CRC-32C of a whole batch from its attributes on. `Crc32Iscsi` is another name for CRC-32C.
pub fn batch_crc(batch: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &batch[ATTRIBUTES_OFFSET..]) as u32
}

#[cfg(test)]
#[path = "checksum_test.rs"]
mod checksum_test;
