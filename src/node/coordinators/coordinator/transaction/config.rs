//! The settings that the transaction coordinator acts on.

use kavka_config::KafkaConfig;

#[derive(Debug, Clone)]
pub struct TransactionConfig {
    pub(crate) max_timeout_ms: i32,
    pub(crate) transactional_id_expiration_ms: i64,
    pub(crate) abort_timed_out_interval_ms: u64,
    pub(crate) remove_expired_interval_ms: i64,
    /// How long an operation may take to be committed. It is fixed, and no setting changes it.
    pub(crate) write_timeout_ms: i64,
    pub(crate) load_buffer_bytes: usize,
}

impl TransactionConfig {
    pub fn new(config: &KafkaConfig) -> Self {
        Self {
            max_timeout_ms: config.transaction_max_timeout_ms,
            transactional_id_expiration_ms: i64::from(config.transactional_id_expiration_ms),
            abort_timed_out_interval_ms: one_if_negative(
                config.transaction_abort_timed_out_transaction_cleanup_interval_ms,
            ),
            remove_expired_interval_ms: i64::from(
                config.transaction_remove_expired_transaction_cleanup_interval_ms,
            ),
            load_buffer_bytes: usize::try_from(config.transaction_state_log_load_buffer_size).unwrap_or(1),
            write_timeout_ms: 30_000,
        }
    }
}

fn one_if_negative(value: i32) -> u64 {
    u64::try_from(value).unwrap_or(1)
}
