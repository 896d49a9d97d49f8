//! Asks which versions of requests and features a node supports, and changes the levels of features.

use std::collections::BTreeMap;

use crate::{Cluster, ClusterError, ClusterResult, Route, check, text};
use kavka_client::api_versions_request;
use kavka_protocol::messages::update_features_request::FeatureUpdateKey;
use kavka_protocol::messages::{ApiVersionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpgradeType {
    Upgrade = 1,
    SafeDowngrade = 2,
    UnsafeDowngrade = 3,
}

impl Cluster {
    pub async fn api_versions(&self, route: Route<'_>) -> ClusterResult<ApiVersionsResponse> {
        let read = |response: ApiVersionsResponse| check(response.error_code, None).map(|()| response);
        self.call(route, |_| api_versions_request(), read).await
    }

    /// Each of `levels` has an entry in the result. From Kafka 4.0 on, all of them fail if one does.
    pub async fn update_features(
        &self,
        levels: &BTreeMap<String, i16>,
        upgrade_type: UpgradeType,
        validate_only: bool,
    ) -> BTreeMap<String, ClusterResult<()>> {
        let mut updates: Vec<_> = levels.iter().collect();
        // The controller stops at the first update that fails. So the updates are sent in the order of Java's
        // client, which makes this tool report the same failure.
        kavka_config::java::java_order::sort_as_java_hash_map(&mut updates, |(name, _)| name);
        let request = |_| {
            let updates = updates.iter().map(|(name, level)| {
                FeatureUpdateKey::default()
                    .with_feature(text(name))
                    .with_max_version_level(**level)
                    .with_upgrade_type(upgrade_type as i8)
            });
            UpdateFeaturesRequest::default()
                .with_timeout_ms(self.timeout_ms())
                .with_validate_only(validate_only)
                .with_feature_updates(updates.collect())
        };
        let read = |response: UpdateFeaturesResponse| {
            check(response.error_code, response.error_message.as_ref()).map(|()| response.results)
        };
        let results = self.call(Route::Any, request, read).await;
        let result_of = |name: &str| {
            let results = results.as_ref().map_err(Clone::clone)?;
            match results.iter().find(|result| result.feature.as_str() == name) {
                Some(result) => check(result.error_code, result.error_message.as_ref()),
                // From version 2 on, the response has only the overall error, and lists no features.
                None if results.is_empty() => Ok(()),
                None => Err(ClusterError::left_out(name)),
            }
        };
        levels
            .keys()
            .map(|name| (name.clone(), result_of(name)))
            .collect()
    }
}
