//! A group can change its protocol while it is in use (KIP-848, `group.consumer.migration.policy`).
//!
//! The first member of the consumer protocol causes an `upgrade` of a classic group. The old members stay and
//! are served by `classic_members`. When the last member of the consumer protocol is gone, a `downgrade`
//! follows.

pub(crate) mod classic_members;
pub mod downgrade;
pub mod embedded_protocol;
pub mod upgrade;

#[cfg(test)]
mod migration_test;
