//! Describes and changes the quotas of users, clients and IP addresses.

use crate::{Cluster, ClusterError, ClusterResult, Route, check, text};
use kavka_concepts::client_quotas::ClientQuotaEntity;
use kavka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kavka_protocol::messages::describe_client_quotas_request::ComponentData;
use kavka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, describe_client_quotas_response,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaMatch<'a> {
    Name(&'a str),
    Default,
    Any,
}

#[derive(Debug, Clone, PartialEq)]
pub struct EntityQuotas {
    pub entity: ClientQuotaEntity,
    pub values: Vec<(String, f64)>,
}

impl Cluster {
    /// The entities that have exactly the types of `filter` and match it, in the order of the response.
    pub async fn describe_quotas(
        &self,
        filter: &[(&str, QuotaMatch<'_>)],
    ) -> ClusterResult<Vec<EntityQuotas>> {
        let encode = |(entity_type, wanted): &(&str, QuotaMatch<'_>)| {
            // The numbers are the match types of DescribeClientQuotas.
            let (match_type, name) = match wanted {
                QuotaMatch::Name(name) => (0, Some(text(name))),
                QuotaMatch::Default => (1, None),
                QuotaMatch::Any => (2, None),
            };
            ComponentData::default()
                .with_entity_type(text(entity_type))
                .with_match_type(match_type)
                .with_match(name)
        };
        let request = |_| {
            DescribeClientQuotasRequest::default()
                .with_components(filter.iter().map(encode).collect())
                .with_strict(true)
        };
        let read = |response: DescribeClientQuotasResponse| {
            check(response.error_code, response.error_message.as_ref())?;
            Ok(response.entries.iter().flatten().map(decode).collect())
        };
        self.call(Route::Any, request, read).await
    }

    /// A value of `None` removes the quota.
    pub async fn alter_quotas(
        &self,
        entity: &ClientQuotaEntity,
        changes: &[(&str, Option<f64>)],
    ) -> ClusterResult<()> {
        let parts = entity.iter().map(|(entity_type, name)| {
            EntityData::default()
                .with_entity_type(text(entity_type))
                .with_entity_name(name.as_deref().map(text))
        });
        let operations = changes.iter().map(|(key, value)| {
            OpData::default()
                .with_key(text(key))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        let entry = EntryData::default()
            .with_entity(parts.collect())
            .with_ops(operations.collect());
        let request = |_| AlterClientQuotasRequest::default().with_entries(vec![entry.clone()]);
        let read = |response: AlterClientQuotasResponse| {
            let missing = || ClusterError::left_out("the entity");
            let result = response.entries.first().ok_or_else(missing)?;
            check(result.error_code, result.error_message.as_ref())
        };
        self.call(Route::Any, request, read).await
    }
}

fn decode(entry: &describe_client_quotas_response::EntryData) -> EntityQuotas {
    let parts = entry.entity.iter();
    let parts = parts.map(|part| {
        (
            part.entity_type.to_string(),
            part.entity_name.as_deref().map(str::to_owned),
        )
    });
    EntityQuotas {
        entity: parts.collect(),
        values: entry
            .values
            .iter()
            .map(|quota| (quota.key.to_string(), quota.value))
            .collect(),
    }
}
