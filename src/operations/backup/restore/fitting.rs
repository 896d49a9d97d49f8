//! Leaves out or replaces the configs that the cluster refuses, such as a vendor's.

use super::{Restore, Target};
use kavka_cluster_client::{ClusterResult, Metadata, Route, check, text};
use kavka_concepts::ConfigResourceType;
use kavka_copying::configs::{self, Values};
use kavka_copying::{At, CopyResult};
use kavka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

impl Restore<'_> {
    /// A topic that an earlier run has created needs this too, because it gets its retention only in the end.
    pub(super) async fn fit_configs(
        &self,
        Target { name, manifest, .. }: &mut Target,
        here: &Metadata,
    ) -> CopyResult {
        let (name, partitions, replicas) = (name.as_str(), manifest.partitions.len(), manifest.replicas);
        let attempt = async |values: &Values| {
            // What the user has asked for is never replaced.
            let mut values = values.clone();
            values.extend(self.settings.configs.clone());
            match here.topic(name) {
                Ok(_) => self.try_alteration(name, &values).await,
                Err(_) => {
                    self.destination
                        .try_creation(name, partitions, replicas, &values)
                        .await
                }
            }
        };
        for sentence in configs::fit(name, &mut manifest.configs, attempt)
            .await
            .at_destination()?
        {
            self.backup.say(format!("Warning: {sentence}"));
        }
        manifest.configs.extend(self.settings.configs.clone());
        Ok(())
    }

    async fn try_alteration(&self, topic: &str, values: &Values) -> ClusterResult<()> {
        let configs = values.iter().map(|(key, value)| {
            AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(ConfigResourceType::Topic.id())
            .with_resource_name(text(topic))
            .with_configs(configs.collect());
        let request = |_| {
            IncrementalAlterConfigsRequest::default()
                .with_resources(vec![resource.clone()])
                .with_validate_only(true)
        };
        let read = |response: IncrementalAlterConfigsResponse| {
            response
                .responses
                .iter()
                .try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
        };
        Box::pin(self.destination.call(Route::Any, request, read)).await
    }
}
