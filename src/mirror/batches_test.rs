//! Tests of the copies of batches.
