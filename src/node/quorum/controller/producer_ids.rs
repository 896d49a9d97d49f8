//! AllocateProducerIds: hands out each block of producer ids once. Pure.

use super::state::{ControllerResult, ControllerState};
use kavka_protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse, ProducerId};
use kavka_protocol::records::metadata::ProducerIdsRecord;
use kavka_protocol::{ApiError, ErrorCode};

pub(crate) const PRODUCER_ID_BLOCK_SIZE: i32 = 1000;

impl ControllerState {
    pub fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Result<ControllerResult<AllocateProducerIdsResponse>, ApiError> {
        self.check_broker_epoch(request.broker_id.0, request.broker_epoch)?;
        // The image says -1 before the first block.
        let image = self.image();
        let first = image
            .producer_ids
            .next_producer_id
            .max(image.lowest_new_producer_id());
        let next_producer_id = first
            .checked_add(i64::from(PRODUCER_ID_BLOCK_SIZE))
            .ok_or(ErrorCode::UnknownServerError)?;
        let record = ProducerIdsRecord {
            broker_id: request.broker_id.0,
            broker_epoch: request.broker_epoch,
            next_producer_id,
            ..ProducerIdsRecord::default()
        };
        let mut response = AllocateProducerIdsResponse::default();
        response.producer_id_start = ProducerId(first);
        response.producer_id_len = PRODUCER_ID_BLOCK_SIZE;
        let record_version = 0;
        Ok(ControllerResult::of(
            vec![(record.into(), record_version)],
            response,
        ))
    }
}

#[cfg(test)]
#[path = "producer_ids_test.rs"]
mod producer_ids_test;
