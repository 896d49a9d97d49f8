//! Registers and unregisters controllers, with their listeners and supported features. Pure.
//!
//! The number beside a record is its version.

use crate::state::{ControllerResult, ControllerState};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::{ControllerRegistrationRequest, ControllerRegistrationResponse};
use kavka_protocol::records::metadata::register_controller_record::{ControllerEndpoint, ControllerFeature};
use kavka_protocol::records::metadata::{RegisterControllerRecord, UnregisterControllerRecord};
use kavka_protocol::{ApiError, ErrorCode};

/// True if the metadata version has controller registrations and the image lacks this incarnation's.
pub(crate) fn needs_registration(image: &MetadataImage, own: &ControllerRegistrationRequest) -> bool {
    let version = image.features.metadata_version_or_minimum();
    let known = image.cluster.controllers.get(&own.controller_id);
    version.is_controller_registration_supported()
        && known.is_none_or(|known| known.incarnation_id != own.incarnation_id)
}

impl ControllerState {
    pub fn unregister_controller(&self, controller_id: i32) -> Result<ControllerResult<()>, ApiError> {
        if controller_id == self.node_id() {
            let message = "Controller cannot unregister itself while it is active.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        if !self.metadata_version().is_controller_unregistration_supported() {
            let message = "The current MetadataVersion is too old to support controller unregistration.";
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
        }
        if !self.image().cluster.controllers.contains_key(&controller_id) {
            let message = format!("Controller ID {controller_id} is not currently registered.");
            return Err(ApiError::new(ErrorCode::ControllerIdNotRegistered, message));
        }
        let record = UnregisterControllerRecord {
            controller_id,
            ..UnregisterControllerRecord::default()
        };
        Ok(ControllerResult::atomic(vec![(record.into(), 0)], ()))
    }

    pub fn register_controller(
        &self,
        request: &ControllerRegistrationRequest,
    ) -> Result<ControllerResult<ControllerRegistrationResponse>, ApiError> {
        if !self.metadata_version().is_controller_registration_supported() {
            return Err(ApiError::new(
                ErrorCode::UnsupportedVersion,
                "The current MetadataVersion is too old to support controller registrations.",
            ));
        }
        let listeners = request.listeners.iter().map(|listener| ControllerEndpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
            ..ControllerEndpoint::default()
        });
        let features = request.features.iter().map(|feature| ControllerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
            ..ControllerFeature::default()
        });
        let record = RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            zk_migration_ready: false,
            end_points: listeners.collect(),
            features: features.collect(),
            ..RegisterControllerRecord::default()
        };
        let response = ControllerRegistrationResponse::default();
        Ok(ControllerResult::atomic(vec![(record.into(), 0)], response))
    }
}
