//! What a mirror, a backup and a restore do alike with schemas. This file interprets a registry's errors.
//!
//! ```text
//! finding    finds the registry of a cluster
//! listing    finds its subjects, and names what it does not show
//! rules      tells subjects apart by their names (pure)
//! versions   checks a version against the destination, and writes the id floor
//! ```
//!
//! A *shared subject* is named after no topic, so any producer may need it.
//!
//! A registry gives out ids above its highest. The *id floor* is an id far above the source's, which a softly
//! deleted version of the subject `_kavka_mirrors` takes at the destination.

pub mod finding;
pub mod listing;
pub mod rules;
pub mod versions;

use crate::{At, CopyError, CopyResult};
use kavka_cluster_client::ClusterError;
use kavka_protocol::ErrorCode;
use kavka_registry::client::{RegistryCallError, RegistryCallResult};

/// `Refused` is about one subject, and any other error ends the pass.
fn registry_error(error: RegistryCallError, side: fn(ClusterError) -> CopyError) -> CopyError {
    let at_side = |code, advice: &str| side(ClusterError::api(code, format!("{advice}{error}")));
    match error {
        RegistryCallError::Refused { status: 401, .. } => at_side(
            ErrorCode::SaslAuthenticationFailed,
            "The schema registry needs a valid basic.auth.user.info or bearer.auth.token. ",
        ),
        // A registry may answer so for one schema that it cannot read.
        RegistryCallError::Refused {
            code: 500 | 50001, ..
        }
        | RegistryCallError::Foreign(400 | 500) => {
            CopyError::Refused(at_side(ErrorCode::UnknownServerError, "").to_string().into())
        }
        _ if error.is_outage() => at_side(ErrorCode::NetworkException, ""),
        _ => CopyError::Refused(
            at_side(ErrorCode::InvalidRequest, "The schema registry says: ")
                .to_string()
                .into(),
        ),
    }
}

impl<T> At<T> for RegistryCallResult<T> {
    fn at_source(self) -> CopyResult<T> {
        self.map_err(|error| registry_error(error, CopyError::Source))
    }

    fn at_destination(self) -> CopyResult<T> {
        self.map_err(|error| registry_error(error, CopyError::Destination))
    }
}

/// What the mirror's user may not see counts as missing.
pub fn unless_hidden<T: Default>(answer: RegistryCallResult<T>) -> RegistryCallResult<T> {
    match answer {
        Err(RegistryCallError::Refused { status: 403, .. }) => Ok(T::default()),
        answer => answer,
    }
}
