//! AlterConfigs (key 33), versions 0-2: replaces all configs of a resource. `config_changes` does the work.

use super::config_changes::{self, ConfigChanges, resource_response};
use crate::pipeline::forwarding;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse as ResourceResponse;
use kavka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, alter_configs_request, alter_configs_response,
    incremental_alter_configs_request,
};

/// Copies resources between the types of AlterConfigs and of IncrementalAlterConfigs, in which
/// `config_changes` works. The two requests name their fields alike.
macro_rules! convert_resources {
    ($resources:expr, $target:ident) => {
        Vec::from_iter($resources.iter().map(|resource| {
            let configs = resource.configs.iter().map(|config| {
                $target::AlterableConfig::default()
                    .with_name(config.name.clone())
                    .with_value(config.value.clone())
            });
            $target::AlterConfigsResource::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
                .with_configs(configs.collect())
        }))
    };
}

/// The same for the responses of the resources. `$target` is the type of one converted response.
macro_rules! convert_responses {
    ($responses:expr, $target:ty) => {
        Vec::from_iter($responses.into_iter().map(|response| {
            <$target>::default()
                .with_error_code(response.error_code)
                .with_error_message(response.error_message)
                .with_resource_type(response.resource_type)
                .with_resource_name(response.resource_name)
        }))
    };
}

pub async fn handle(
    context: &RequestContext,
    request: AlterConfigsRequest,
) -> Result<Reply<AlterConfigsResponse>, ApiError> {
    let responses = config_changes::alter(context, changes(&request)).await?;
    Ok(Reply::Value(response(responses)))
}

/// `config_changes` calls this to pass changes on to the active controller, as AlterConfigs again.
pub(super) async fn forward(
    context: &RequestContext,
    changes: ConfigChanges,
) -> Result<Vec<ResourceResponse>, ApiError> {
    let request = AlterConfigsRequest::default()
        .with_resources(convert_resources!(changes.resources, alter_configs_request))
        .with_validate_only(changes.validate_only);
    let response = forwarding::forward(context, &request, context.api_version).await?;
    Ok(convert_responses!(response.responses, ResourceResponse))
}

fn changes(request: &AlterConfigsRequest) -> ConfigChanges {
    ConfigChanges {
        resources: convert_resources!(request.resources, incremental_alter_configs_request),
        validate_only: request.validate_only,
        is_incremental: false,
    }
}

fn response(responses: Vec<ResourceResponse>) -> AlterConfigsResponse {
    let responses = convert_responses!(responses, alter_configs_response::AlterConfigsResourceResponse);
    AlterConfigsResponse::default().with_responses(responses)
}

impl ErrorResponse<AlterConfigsRequest> for AlterConfigsResponse {
    fn error_response(_: &RequestContext, request: &AlterConfigsRequest, error: &ApiError) -> Self {
        let resources = changes(request).resources;
        let failed = |resource| resource_response(resource, Err(error.clone()));
        response(resources.iter().map(failed).collect())
    }
}
