//! Retires nodes and admits them again.
//!
//! A retired node can neither register nor become a voter. Only a registered broker can get a replica, so no
//! other decision has to know of retirements.

use uuid::Uuid;

use crate::runtime::service::ControllerService;
use crate::state::{ControllerResult, ControllerState};
use kavka_metadata::retired::{self, UNKNOWN_DIRECTORY};
use kavka_protocol::{ApiError, ErrorCode};

impl ControllerState {
    /// This comes before the voter is removed, because one with auto-join asks for its vote again at once.
    pub fn retire_voter(&self, id: i32, directory: Uuid) -> ControllerResult<()> {
        let note = retired::retirement(self.image(), id, &[directory]);
        ControllerResult::of(Vec::from_iter(note), ())
    }

    /// Notes the node's directories, and unregisters it if it is a broker. `directories` are those from which
    /// it has lately fetched the metadata log. Fails if nothing shows that the id is or was that of a node.
    pub fn retire_node(&self, id: i32, mut directories: Vec<Uuid>) -> Result<ControllerResult<()>, ApiError> {
        let broker = self.image().cluster.broker(id);
        match broker.map(|broker| &broker.directories[..]) {
            Some([]) => directories.push(UNKNOWN_DIRECTORY),
            registered => directories.extend(registered.unwrap_or_default()),
        }
        let is_known = !directories.is_empty() || !retired::directories(self.image(), id).is_empty();
        let mut result = match broker {
            None if is_known => ControllerResult::of(Vec::new(), ()),
            _ => self.unregister_broker(id)?,
        };
        // The records may be split, and a fail-over must not leave the broker unregistered without its note.
        result
            .records
            .splice(..0, retired::retirement(self.image(), id, &directories));
        Ok(result)
    }

    pub fn admit_node(&self, id: i32) -> Result<ControllerResult<()>, ApiError> {
        let not_retired = || {
            ApiError::new(
                ErrorCode::BrokerIdNotRegistered,
                format!("Node {id} is not retired."),
            )
        };
        let record = retired::admission(self.image(), id).ok_or_else(not_retired)?;
        Ok(ControllerResult::of(vec![record], ()))
    }
}

impl ControllerService {
    /// Only the active controller is sure to have replayed every retirement.
    pub fn check_may_vote(&self, id: i32, directory: Uuid) -> Result<(), ApiError> {
        if !self.is_active() {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        match retired::has_any(&self.status.borrow().image, id, &[directory]) {
            true => Err(ApiError::new(ErrorCode::InvalidRequest, retired::refusal(id))),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod retirement_test {
    use super::*;
    use crate::test_support::{Fixture, directory_of, feature_level, registration};

    const METADATA_DIRECTORY: Uuid = Uuid::from_u128(5000);

    fn retire(fixture: &mut Fixture, id: i32) -> Result<(), ErrorCode> {
        let outcome = fixture.run(|state, _, _| state.retire_node(id, Vec::new()));
        outcome.map(drop).map_err(|error| error.code)
    }

    fn admit(fixture: &mut Fixture, id: i32) -> bool {
        fixture.run(|state, _, _| state.admit_node(id)).is_ok()
    }

    /// Starts broker 3 after the session of its last process has expired.
    fn registers(fixture: &mut Fixture, directories: &[Uuid]) -> bool {
        fixture.now_ms += 60_000;
        let mut request = registration(3, fixture.random.u128(..));
        request.log_dirs = directories.to_vec();
        fixture.register(&request).is_ok()
    }

    #[test]
    fn old_disk_stays_out_until_it_is_admitted() {
        let (mut fixture, old, new) = (Fixture::with_brokers(3), directory_of(3), directory_of(33));
        assert_eq!(retire(&mut fixture, 33), Err(ErrorCode::BrokerIdNotRegistered));
        assert!(!admit(&mut fixture, 3));
        assert_eq!([(); 2].map(|()| retire(&mut fixture, 3)), [Ok(()); 2]);
        assert!(!registers(&mut fixture, &[old]) && !registers(&mut fixture, &[new, old]));
        assert!(registers(&mut fixture, &[new]));
        assert!(!registers(&mut fixture, &[old]));
        retire(&mut fixture, 3).unwrap();
        assert!(!registers(&mut fixture, &[old]) && !registers(&mut fixture, &[new]));
        assert!(admit(&mut fixture, 3));
        assert!(registers(&mut fixture, &[old]));
    }

    #[test]
    fn plain_unregistration_leaves_no_trace() {
        let mut fixture = Fixture::with_brokers(3);
        fixture.run(|state, _, _| state.unregister_broker(3)).unwrap();
        assert!(registers(&mut fixture, &[directory_of(3)]));
    }

    #[test]
    fn broker_that_has_only_lost_its_vote_may_restart() {
        for directory in [directory_of(3), METADATA_DIRECTORY] {
            let mut fixture = Fixture::with_brokers(3);
            fixture
                .run(|state, _, _| Ok(state.retire_voter(3, directory)))
                .unwrap();
            assert!(retired::has_any(fixture.state.image(), 3, &[directory]));
            assert!(!retired::keeps_out(
                fixture.state.image(),
                3,
                &[directory_of(3), directory]
            ));
            assert!(registers(&mut fixture, &[directory_of(3)]));
        }
    }

    #[test]
    fn every_disk_stays_out_if_registrations_name_none() {
        let mut fixture = Fixture::with_features(&[], vec![feature_level("metadata.version", 14)]);
        assert!(registers(&mut fixture, &[]));
        retire(&mut fixture, 3).unwrap();
        assert!(!registers(&mut fixture, &[]) && !registers(&mut fixture, &[directory_of(3)]));
    }
}
