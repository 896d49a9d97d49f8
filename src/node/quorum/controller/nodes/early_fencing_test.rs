use crate::nodes::liveness::listeners_of;
use crate::test_support::*;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::lifecycle::incarnation;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::BrokerRegistrationRequest;
use kavka_protocol::messages::broker_registration_request::Listener;

const NOBODY: [i32; 0] = [];

/// The brokers 1, 2 and 3 share a partition, and 4 has none.
fn cluster(config: &[(&str, &str)]) -> Fixture {
    let mut fixture = Fixture::new(config);
    (1..=4).for_each(|id| fixture.start_kavka_broker(id));
    fixture
        .create(&create_request(vec![assigned_topic("t", &[1, 2, 3])]))
        .unwrap();
    fixture
}

impl Fixture {
    fn disconnect(&mut self, broker_id: i32) {
        let key = self.key_of(broker_id);
        self.state
            .heartbeats
            .as_mut()
            .unwrap()
            .note_closed_connection(key, MonotonicMs::MAX);
    }

    fn find_dead(&mut self, broker_id: i32, has_refused: bool) {
        self.disconnect(broker_id);
        self.state.note_death(self.key_of(broker_id), has_refused);
    }

    fn fetch(&mut self, broker_id: i32) {
        self.state.heartbeats.as_mut().unwrap().note_fetch(broker_id);
    }

    /// Returns the brokers that are fenced now, in that order. Their sessions go on.
    fn fence_dead(&mut self) -> Vec<i32> {
        let next = || {
            let (id, epoch) = self.state.next_dead_broker()?;
            self.write(&self.state.fence_stale_broker(id, epoch).records);
            Some(id)
        };
        std::iter::from_fn(next).collect()
    }

    fn is_duplicate(&mut self, request: &BrokerRegistrationRequest) -> bool {
        let error = self.register(request).err();
        error.is_some_and(|error| error.code == ErrorCode::DuplicateBrokerRegistration)
    }
}

#[test]
fn dead_broker_is_fenced_once_all_that_share_its_partitions_have_shown_life() {
    let mut fixture = cluster(&[]);
    fixture.fetch(3);
    fixture.find_dead(1, true);
    fixture.fetch(2);
    assert_eq!(
        fixture.fence_dead(),
        NOBODY,
        "3 has shown life only before the death"
    );
    fixture.unfence(3);
    assert_eq!(fixture.fence_dead(), [1]);
}

#[test]
fn silent_peer_is_fenced_first_and_a_fetch_of_its_next_process_does_not_count() {
    let mut fixture = cluster(&[]);
    fixture.find_dead(1, true);
    fixture.disconnect(2);
    fixture.fetch(2);
    fixture.fetch(3);
    assert_eq!(fixture.fence_dead(), NOBODY);
    fixture.now_ms = MonotonicMs::at(9001);
    assert!(fixture.is_duplicate(&kavka_registration(1, 999)));
    assert_eq!(
        fixture.state.expired_broker(MonotonicMs::at(9001)),
        Some(fixture.key_of(2))
    );
    fixture.fence(2);
    assert_eq!(fixture.fence_dead(), [1]);
}

#[test]
fn dead_brokers_are_fenced_in_the_order_of_their_last_contacts() {
    let mut fixture = cluster(&[]);
    for id in [3, 1, 2] {
        fixture.now_ms += 1;
        fixture.unfence(id);
    }
    (1..=2).for_each(|id| fixture.find_dead(id, true));
    assert_eq!(fixture.fence_dead(), NOBODY);
    fixture.find_dead(3, false);
    assert_eq!(fixture.fence_dead(), [3, 1, 2]);
}

#[test]
fn heartbeat_takes_a_death_back_and_a_connected_broker_is_never_dead() {
    let mut fixture = cluster(&[]);
    fixture.find_dead(4, true);
    fixture.unfence(4);
    fixture.state.note_death(fixture.key_of(4), true);
    assert_eq!(fixture.fence_dead(), NOBODY);
}

#[test]
fn id_is_taken_early_only_with_a_known_directory_after_the_old_listeners_have_refused() {
    let mut fixture = cluster(&[]);
    let restart = kavka_registration(4, 999);
    fixture.disconnect(4);
    assert!(fixture.is_duplicate(&restart));
    fixture.find_dead(4, false);
    assert_eq!(fixture.fence_dead(), [4]);
    assert!(fixture.is_duplicate(&restart), "a silent broker may be alive");
    fixture.find_dead(4, true);
    assert!(fixture.is_duplicate(&restart.clone().with_log_dirs(vec![directory_of(9)])));
    assert!(
        fixture.is_duplicate(&registration(4, 999)),
        "it would not report its logs"
    );
    fixture.register(&restart).unwrap();
}

#[test]
fn clean_shutdown_of_this_very_registration_frees_the_id_unless_the_shortcuts_are_off() {
    for (setting, is_refused) in [("true", false), ("false", true)] {
        let mut fixture = cluster(&[("kavka.fast.failover.enable", setting)]);
        let epoch = fixture.key_of(4).1;
        assert!(fixture.want_shut_down(4).1.should_shut_down);
        let after = |epoch| registration(4, 999).with_previous_broker_epoch(epoch);
        assert!(fixture.is_duplicate(&after(epoch - 1)));
        assert_eq!(fixture.is_duplicate(&after(epoch)), is_refused);
    }
}

#[test]
fn fenced_broker_may_replace_its_own_registration_and_then_leaves_the_elr() {
    let mut fixture = cluster(&[("min.insync.replicas", "1")]);
    for id in [3, 2, 1] {
        fixture.fence(id);
    }
    let first = kavka_registration(1, 999).with_previous_broker_epoch(fixture.key_of(1).1);
    fixture.register(&first).unwrap();
    let mut heartbeat = fixture.heartbeat_request(1);
    heartbeat.want_fence = true;
    fixture.heartbeat(heartbeat).unwrap();
    assert_eq!(fixture.partition("t", 0).elr, [1]);
    let second = kavka_registration(1, 0).with_incarnation_id(incarnation::successor(first.incarnation_id));
    fixture.register(&second).unwrap();
    assert_eq!(fixture.partition("t", 0).elr, NOBODY);
    fixture.unfence(1);
    assert!(fixture.is_duplicate(&first));
}

#[test]
fn broker_of_this_process_keeps_the_order_of_deaths_too() {
    let mut fixture = cluster(&[]);
    let restart = kavka_registration(1, 999);
    fixture.state.deactivate();
    fixture.state.config.own_broker_incarnation = Some(restart.incarnation_id);
    fixture.state.activate(MonotonicMs::at(0));
    fixture.find_dead(1, true);
    fixture.unfence(3);
    assert_eq!(fixture.fence_dead(), NOBODY);
    assert!(fixture.is_duplicate(&restart));
    fixture.unfence(2);
    assert_eq!(fixture.fence_dead(), [1]);
    fixture.register(&restart).unwrap();
}

#[test]
fn listener_on_localhost_is_probed_only_if_the_broker_has_no_other() {
    let probed = |hosts: &[&str]| {
        let (mut fixture, mut request) = (Fixture::new(&[]), kavka_registration(1, 1));
        request.listeners =
            Vec::from_iter(hosts.iter().map(|host| Listener::default().with_host(text(host))));
        fixture.register(&request).unwrap();
        let addresses = listeners_of(fixture.state.image().cluster.broker(1).unwrap());
        Vec::from_iter(addresses.into_iter().map(|address| address.host))
    };
    assert_eq!(probed(&["localhost", "kavka-1", "127.0.0.1"]), ["kavka-1"]);
    assert_eq!(probed(&["localhost", "::1"]), ["localhost", "::1"]);
}
