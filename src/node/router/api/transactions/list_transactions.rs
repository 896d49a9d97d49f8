//! ListTransactions (key 66), versions 0-2: lists the transactional ids that this broker coordinates
//! (KIP-664).
//!
//! Version 1 can filter by duration (KIP-994), and version 2 by a pattern for the id (KIP-1152).

use std::collections::HashSet;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::subscription_regex::SubscriptionRegex;
use kavka_coordinator::transaction::{TransactionMetadata, TransactionState};
use kavka_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use kavka_protocol::messages::{
    ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: ListTransactionsRequest,
) -> Result<Reply<ListTransactionsResponse>, ApiError> {
    let mut response = ListTransactionsResponse::default();
    let is_known = |name: &StrBytes| TransactionState::is_known_name(name);
    response.unknown_state_filters = distinct(request.state_filters.iter().filter(|name| !is_known(name)));
    let filter = TransactionFilter {
        states: distinct(request.state_filters.iter().filter(|name| is_known(name))),
        is_by_state: !request.state_filters.is_empty(),
        producer_ids: request.producer_id_filters.iter().map(|id| id.0).collect(),
        duration_ms: request.duration_filter,
        pattern: compile(request.transactional_id_pattern.as_deref())?,
        now_ms: context.now_ms,
    };
    let coordinator = &context.broker.transaction_coordinator;
    let mut listed = coordinator.list(move |metadata| filter.passes(metadata)).await?;
    listed.retain(|metadata| {
        context.is_authorized_quietly(
            AclOperation::Describe,
            ResourceType::TransactionalId,
            &metadata.transactional_id,
        )
    });
    let state = |metadata: &TransactionMetadata| {
        ListedTransaction::default()
            .with_transactional_id(TransactionalId(metadata.transactional_id.clone()))
            .with_producer_id(ProducerId(metadata.producer_id))
            .with_transaction_state(StrBytes::from_static_str(metadata.state.name()))
    };
    response.transaction_states = listed.iter().map(|metadata| state(metadata)).collect();
    Ok(Reply::Value(response))
}

#[derive(Clone)]
struct TransactionFilter {
    /// The valid states of the filter. A filter with only unknown states matches nothing.
    states: Vec<StrBytes>,
    /// True if the request names any state, valid or not.
    is_by_state: bool,
    /// An empty set matches every producer.
    producer_ids: HashSet<i64>,
    /// A negative duration matches every transaction.
    duration_ms: i64,
    pattern: Option<SubscriptionRegex>,
    now_ms: i64,
}

impl TransactionFilter {
    fn passes(&self, metadata: &TransactionMetadata) -> bool {
        let by_producer = self.producer_ids.is_empty() || self.producer_ids.contains(&metadata.producer_id);
        let by_state = !self.is_by_state || self.states.iter().any(|state| **state == *metadata.state.name());
        let open_ms = self.now_ms.saturating_sub(metadata.start_timestamp_ms);
        let by_duration = self.duration_ms < 0 || open_ms > self.duration_ms;
        let by_pattern = self
            .pattern
            .as_ref()
            .is_none_or(|pattern| pattern.matches(&metadata.transactional_id));
        by_producer && by_state && by_duration && by_pattern
    }
}

/// An empty pattern means no filter. The syntax is that of a consumer's subscription, RE2/J, and a pattern
/// must match the whole id.
fn compile(pattern: Option<&str>) -> Result<Option<SubscriptionRegex>, ApiError> {
    let Some(pattern) = pattern.filter(|pattern| !pattern.is_empty()) else {
        return Ok(None);
    };
    let compiled = SubscriptionRegex::new(pattern).map_err(|error| {
        ApiError::new(
            ErrorCode::InvalidRegularExpression,
            format!("Transaction ID pattern `{pattern}` is not a valid regular expression: {error}."),
        )
    })?;
    Ok(Some(compiled))
}

/// Keeps the first occurrence of each name.
fn distinct<'a>(names: impl Iterator<Item = &'a StrBytes>) -> Vec<StrBytes> {
    let mut seen = HashSet::new();
    names.filter(|name| seen.insert(*name)).cloned().collect()
}

impl ErrorResponse<ListTransactionsRequest> for ListTransactionsResponse {
    fn error_response(_: &RequestContext, _: &ListTransactionsRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}

#[cfg(test)]
#[path = "list_transactions_test.rs"]
mod list_transactions_test;
