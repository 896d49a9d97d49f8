//! Checks payloads against a schema, and charges the work and the memory to their batch. Pure.

use kavka_activity::schema_link::PayloadCheck;
use kavka_record::RecordError;
use kavka_record::effort::Allowance;
use kavka_schema_formats::{Schema, SchemaType};

const WORK_PER_STEP: u64 = 64;
/// JSON is read into a tree before it is checked.
const WORK_PER_JSON_BYTE: u64 = 64;
const MEMORY_PER_JSON_BYTE: usize = 32;

pub(super) struct Payloads(pub Schema);

impl PayloadCheck for Payloads {
    fn check(&self, payload: &[u8], allowance: &Allowance) -> Result<Option<String>, RecordError> {
        if self.0.kind() == SchemaType::Json {
            allowance.hold(payload.len() * MEMORY_PER_JSON_BYTE)?;
            allowance.spend(payload.len() as u64 * WORK_PER_JSON_BYTE)?;
        }
        // With one step more than there is room for, a check that is cut short also ends the attempt.
        let steps_max = usize::try_from(allowance.room() / WORK_PER_STEP + 1).unwrap_or(usize::MAX);
        let (outcome, steps) = self.0.check(payload, steps_max);
        allowance.spend(steps as u64 * WORK_PER_STEP + payload.len() as u64)?;
        Ok(outcome.err().map(|error| error.to_string()))
    }
}
