use std::collections::BTreeMap;
use std::hash::RandomState;
use std::net::IpAddr;
use std::sync::Arc;

use super::client_quota::ClientQuota;
use super::rate::SampledRate;
use super::sensors::{GENERATION_MS, GENERATION_SENSORS_MAX};
use super::*;
use kavka_concepts::client_quotas::{CLIENT_ID, PRODUCER_BYTE_RATE, USER};
use kavka_io::clock::MonotonicMs;
use kavka_metadata::client_quotas::ClientQuotasImage;

const APP: QuotaClient<'static> = client("writer", "app");

const fn client<'a>(user: &'a str, client_id: &'a str) -> QuotaClient<'a> {
    QuotaClient { user, client_id }
}

/// A name is `*` for the default, and empty if the entity lacks it.
fn quota(limits: &[(&str, &str, f64)]) -> ClientQuota {
    let mut image = ClientQuotasImage::default();
    for &(user, client_id, limit) in limits {
        let entity = [(USER, user), (CLIENT_ID, client_id)]
            .into_iter()
            .filter(|(_, name)| !name.is_empty())
            .map(|(kind, name)| (kind.to_owned(), (name != "*").then(|| name.to_owned())));
        let values = BTreeMap::from([(PRODUCER_BYTE_RATE.to_owned(), limit)]);
        image.by_entity.insert(entity.collect(), Arc::new(values));
    }
    let mut quota = ClientQuota::new(QuotaWindow::default(), GENERATION_MS, RandomState::new());
    for (entity, limit) in image.limits(PRODUCER_BYTE_RATE) {
        quota.rules.set(entity, Some(limit));
    }
    quota
}

#[test]
fn each_level_wins_over_all_later_ones() {
    let levels = [
        ("writer", "app", 1.0),
        ("writer", "*", 2.0),
        ("writer", "", 3.0),
        ("*", "app", 4.0),
        ("*", "*", 5.0),
        ("*", "", 6.0),
        ("", "app", 7.0),
        ("", "*", 8.0),
    ];
    for (index, (user, client_id, limit)) in levels.into_iter().enumerate() {
        let (user, client_id) = (user.replace('*', "writer"), client_id.replace('*', "app"));
        let found = quota(&levels[index..]).rules.find(APP);
        assert_eq!(found, Some((limit, client(&user, &client_id))));
    }
    assert_eq!(quota(&levels[..4]).rules.find(client("reader", "other")), None);
}

#[test]
fn users_share_the_quota_of_a_client_id_but_not_that_of_the_default_user() {
    for (rule, throttle_time_ms) in [(("", "app", 100.0), 10_000), (("*", "", 100.0), 0)] {
        let mut quota = quota(&[rule]);
        assert_eq!(quota.record(MonotonicMs::at(0), APP, 1000.0), 0);
        assert_eq!(
            quota.record(MonotonicMs::at(0), client("reader", "app"), 1000.0),
            throttle_time_ms
        );
    }
}

#[test]
fn burst_counts_until_it_has_left_the_window() {
    let (window, mut rate) = (QuotaWindow::default(), SampledRate::default());
    rate.record(window, MonotonicMs::at(0), 1500.0);
    let times = [0, 400, 5400, 10_999, 11_000]
        .map(|now_ms| rate.throttle_time_ms(window, MonotonicMs::at(now_ms), 100.0));
    assert_eq!(times, [5000, 4600, 4600, 4001, 0]);
}

#[test]
fn client_that_pauses_as_told_gets_its_rate() {
    let mut quota = quota(&[("writer", "", 1000.0)]);
    let mut now_ms = 0;
    for _ in 0..10_000 {
        now_ms += 1 + i64::from(quota.record(MonotonicMs::at(now_ms), APP, 100.0));
    }
    assert!((900_000..1_100_000).contains(&now_ms), "{now_ms}");
}

#[test]
fn strict_mutation_is_refused_while_the_bucket_is_in_debt() {
    let mut quota = quota(&[("writer", "", 10.0)]);
    assert_eq!(quota.record_mutation(MonotonicMs::at(0), APP, 160.0, true), Ok(0));
    assert_eq!(
        quota.record_mutation(MonotonicMs::at(1000), APP, 1.0, true),
        Err(4000)
    );
    assert_eq!(
        quota.record_mutation(MonotonicMs::at(1000), APP, 10.0, false),
        Ok(5000)
    );
    assert_eq!(
        quota.record_mutation(MonotonicMs::at(6000), APP, 1.0, true),
        Ok(0)
    );
    // A long rest fills the bucket with one window's worth and no more.
    assert_eq!(
        quota.record_mutation(MonotonicMs::at(600_000), APP, 120.0, false),
        Ok(1000)
    );
}

#[test]
fn invented_ids_take_bounded_memory_and_an_active_client_stays_known() {
    let mut quota = quota(&[("", "*", 100.0)]);
    quota.record(MonotonicMs::at(0), APP, 2000.0);
    for number in 0..3 * GENERATION_SENSORS_MAX {
        quota.record(MonotonicMs::at(0), client("writer", &number.to_string()), 1.0);
        if number.is_multiple_of(10_000) {
            assert_eq!(quota.record(MonotonicMs::at(0), APP, 0.0), 10_000);
        }
    }
    assert!(quota.readings(MonotonicMs::at(0)).len() <= 2 * GENERATION_SENSORS_MAX);
    quota.readings(MonotonicMs::at(3_600_000));
    assert_eq!(
        quota.record(
            MonotonicMs::at(7_200_000),
            client("writer", &"x".repeat(30_000)),
            2000.0
        ),
        10_000
    );
    assert!(quota.readings(MonotonicMs::at(7_200_000)).is_empty());
}

#[test]
fn idle_client_is_forgotten_after_one_to_two_expiration_times() {
    let mut brief = ClientQuota::new(QuotaWindow::default(), 20_000, RandomState::new());
    brief.rules = quota(&[("", "*", 100.0)]).rules;
    brief.record(MonotonicMs::at(0), APP, 1.0);
    assert_eq!(brief.readings(MonotonicMs::at(20_000)).len(), 1);
    assert!(brief.readings(MonotonicMs::at(40_000)).is_empty());
}

#[test]
fn protected_listener_has_only_its_own_limit() {
    let mut rates = ConnectionRates::default();
    rates.window = QuotaWindow::new(2, 1);
    rates.total_limit = Some(2.0);
    rates.listener_limits.insert("INTERNAL".to_owned(), 4.0);
    assert_eq!(
        [(); 5].map(|()| rates.record(MonotonicMs::at(0), "INTERNAL", true)),
        [0, 0, 0, 0, 250]
    );
    assert_eq!(
        [(); 5].map(|()| rates.record(MonotonicMs::at(0), "CLIENTS", false)),
        [0, 0, 500, 1000, 1000]
    );
}

#[test]
fn refused_address_does_not_use_up_the_rate_of_others() {
    let address = |last: u8| IpAddr::from([127, 0, 0, last]);
    let mut rates = ConnectionRates::default();
    rates.window = QuotaWindow::new(2, 1);
    rates.total_limit = Some(4.0);
    rates.address_limits = [(None, 1.0), (Some(address(2)), 2.0)].into();
    let outcomes = [1, 1, 1, 2, 2, 2, 3].map(|last| {
        assert_eq!(rates.record(MonotonicMs::at(0), "CLIENTS", false), 0);
        rates.admit(MonotonicMs::at(0), "CLIENTS", false, address(last))
    });
    assert_eq!(
        outcomes,
        [Ok(()), Err(1000), Err(1000), Ok(()), Ok(()), Err(500), Ok(())]
    );
}

#[test]
fn change_of_one_quota_leaves_the_other_rules_alone() {
    use kavka_concepts::client_quotas::ClientQuotaEntity;
    use kavka_metadata::client_quotas::quota_record;
    use kavka_metadata::{MetadataDelta, MetadataImage};

    let config = kavka_config::KafkaConfig::development_defaults().unwrap();
    let quotas = super::ClientQuotas::new(&config, Arc::new(kavka_io::clock::SystemClock::new()));
    let user = |number: usize| ClientQuotaEntity::from([(USER.to_owned(), Some(format!("user-{number}")))]);
    let mut delta = MetadataDelta::new(Arc::new(MetadataImage::empty()));
    let mut set = |users: std::ops::Range<usize>, limit| {
        for number in users {
            let record = quota_record(&user(number), PRODUCER_BYTE_RATE, limit);
            delta.replay(&record.into()).unwrap();
        }
        quotas.update(&delta.next().client_quotas);
        delta.next().client_quotas.clone()
    };
    let kind = super::QuotaType::Produce;
    let limit_of = |user| {
        Some(
            quotas
                .with(kind, |quota, _| quota.rules.find(client(user, "app")))??
                .0,
        )
    };

    let image = set(0..500, Some(1.0));
    let values = image.by_entity.get(&user(0)).unwrap();
    assert!(Arc::strong_count(values) >= 500, "equal limits are shared");
    // An update that visited this rule would put its limit back.
    quotas.with(kind, |quota, _| quota.rules.set(&user(8), Some(9.0)));
    set(7..8, Some(2.0));
    set(6..7, None);
    assert_eq!(
        ["user-5", "user-6", "user-7", "user-8"].map(limit_of),
        [Some(1.0), None, Some(2.0), Some(9.0)]
    );
    set(0..500, None);
    assert!(quotas.is_empty());
}
