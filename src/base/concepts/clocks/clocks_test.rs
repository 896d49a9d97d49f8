//! Clusters of clocks, which fetch from their leader once in each step.

use super::*;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const MONTH: i64 = 30 * DAY;
const PATIENCE: i64 = HOUR;
const START: i64 = 1_700_000_000_000;
const PAUSED: Option<i64> = None;
const RIGHT: Option<i64> = Some(0);
/// The latest time that the right clocks do not contradict.
const OF_MAJORITY: Option<i64> = Some(TOLERANCE_MS);

#[derive(Default)]
struct Machine {
    uptime_ms: AtomicI64,
    wall_ms: AtomicI64,
}

impl Clock for Machine {
    fn now_ms(&self) -> i64 {
        self.wall_ms.load(Relaxed)
    }

    fn monotonic_ms(&self) -> MonotonicMs {
        MonotonicMs::at(self.uptime_ms.load(Relaxed))
    }
}

#[derive(Default)]
struct Cluster {
    true_ms: i64,
    nodes: BTreeMap<i32, (Arc<Machine>, Arc<NodeClock>)>,
    leader: i32,
    /// These nodes run, but reach nobody.
    cut_off: Vec<i32>,
    /// These nodes are Apache Kafka.
    silent: Vec<i32>,
}

impl Cluster {
    /// Node 0 leads. Each clock is ahead by its number.
    fn start(ahead_ms: &[i64]) -> Self {
        let mut cluster = Self {
            true_ms: START,
            ..Self::default()
        };
        (0..).zip(ahead_ms).for_each(|(id, ms)| cluster.restart(id, *ms));
        cluster
    }

    fn running(ahead_ms: &[i64]) -> Self {
        let mut cluster = Self::start(ahead_ms);
        cluster.run(10 * SECOND);
        cluster
    }

    fn restart(&mut self, id: i32, ahead_ms: i64) {
        let machine = Arc::new(Machine::default());
        machine.wall_ms.store(self.true_ms + ahead_ms, Relaxed);
        let clock = NodeClock::new(machine.clone(), id, PATIENCE);
        self.nodes.insert(id, (machine, clock));
    }

    fn jump(&self, id: i32, ms: i64) {
        self.nodes[&id].0.wall_ms.fetch_add(ms, Relaxed);
    }

    fn sleep(&mut self, ms: i64) {
        self.true_ms += ms;
        self.nodes.keys().for_each(|id| self.jump(*id, ms));
    }

    fn run(&mut self, ms: i64) {
        const STEPS: i64 = 100;
        for _ in 0..STEPS {
            self.true_ms += ms / STEPS;
            for (machine, clock) in self.nodes.values() {
                machine.uptime_ms.fetch_add(ms / STEPS, Relaxed);
                machine.wall_ms.fetch_add(ms / STEPS, Relaxed);
                clock.check(Some(self.nodes.keys().copied().collect()));
            }
            for id in self.nodes.keys().copied() {
                if id != self.leader && !self.cut_off.contains(&id) {
                    self.clock(self.leader).hear_fetch(id, &self.fields_of(id));
                    self.clock(id).hear_leader(&self.fields_of(self.leader));
                }
            }
        }
    }

    fn fields_of(&self, id: i32) -> BTreeMap<i32, Bytes> {
        let mut fields = BTreeMap::new();
        if !self.silent.contains(&id) {
            self.clock(id).tell(&mut fields);
        }
        fields
    }

    fn clock(&self, id: i32) -> &NodeClock {
        &self.nodes[&id].1
    }

    /// How far ahead of the true time each node expires things.
    fn expiries(&self) -> Vec<Option<i64>> {
        let times = self.nodes.values().map(|(_, clock)| clock.expiry_ms());
        times.map(|ms| (ms > 0).then(|| ms - self.true_ms)).collect()
    }

    fn stamps(&self) -> Vec<i64> {
        let times = self.nodes.values().map(|(_, clock)| clock.now_ms());
        times.map(|ms| ms - self.true_ms).collect()
    }
}

#[test]
fn outvoted_node_expires_by_the_earlier_time_even_if_it_leads() {
    for wrong in 0..3 {
        for ahead_ms in [MONTH, -MONTH] {
            let (mut clocks, mut expiries) = ([0; 3], [RIGHT; 3]);
            (clocks[wrong], expiries[wrong]) = (ahead_ms, Some(ahead_ms.min(TOLERANCE_MS)));
            let mut cluster = Cluster::start(&clocks);
            assert_eq!(cluster.expiries(), [PAUSED; 3]);
            for ms in [SECOND, 3 * DAY] {
                cluster.run(ms);
                assert_eq!(cluster.expiries(), expiries);
                assert_eq!(cluster.stamps(), clocks.map(|ms| ms.max(0)));
                let marker_ms = cluster.clock(wrong as i32).agreed_ms();
                assert!((0..=TOLERANCE_MS).contains(&(marker_ms - cluster.true_ms)));
            }
            let doubts = [wrong, (wrong + 1) % 3].map(|id| cluster.clock(id as i32).doubt());
            assert_eq!(doubts, [Some(ClockDoubt::Outvoted { ahead_ms }), None]);
        }
    }
}

#[test]
fn clock_that_is_set_right_is_believed_at_once() {
    for ahead_ms in [MONTH, -MONTH] {
        let mut cluster = Cluster::running(&[ahead_ms, 0, 0]);
        cluster.jump(0, -ahead_ms);
        cluster.run(SECOND);
        assert_eq!(
            (cluster.expiries(), cluster.stamps()),
            (vec![RIGHT; 3], vec![0; 3])
        );
        assert_eq!(cluster.clock(0).doubt(), None);
    }
}

#[test]
fn small_difference_pauses_nothing_and_deletes_nothing_early() {
    let cluster = Cluster::running(&[0, 10 * MINUTE, 0]);
    assert_eq!(cluster.expiries(), [RIGHT, OF_MAJORITY, RIGHT]);
    assert_eq!(Cluster::running(&[0, -10 * MINUTE, 0]).stamps(), [0; 3]);
}

#[test]
fn brief_jump_is_never_believed_even_if_all_clocks_make_it() {
    for count in 1..=3 {
        let mut cluster = Cluster::running(&vec![0; count]);
        let jump_all = |cluster: &Cluster, ms| cluster.nodes.keys().for_each(|id| cluster.jump(*id, ms));
        for ms in [MONTH, -MONTH, MONTH, MONTH] {
            jump_all(&cluster, ms);
            for run_ms in [0, PATIENCE * 2 / 3] {
                cluster.run(run_ms);
                assert_eq!(cluster.expiries(), vec![Some(ms.min(0)); count]);
                assert_eq!(cluster.stamps(), vec![ms.max(0); count]);
            }
            jump_all(&cluster, -ms);
            cluster.run(SECOND);
            assert_eq!(cluster.clock(0).doubt(), None);
        }
    }
}

#[test]
fn jump_counts_before_the_next_check() {
    let cluster = Cluster::running(&[0]);
    cluster.jump(0, MONTH);
    assert_eq!(cluster.expiries(), [RIGHT]);
    cluster.jump(0, -2 * MONTH);
    assert_eq!(cluster.stamps(), [0]);
}

#[test]
fn sleep_is_believed_in_the_end() {
    for count in 1..=5 {
        let mut cluster = Cluster::running(&vec![0; count]);
        cluster.sleep(DAY);
        cluster.run(PATIENCE / 2);
        assert_eq!(cluster.expiries(), vec![Some(-DAY); count]);
        let doubt = cluster.clock(0).doubt();
        assert!(matches!(doubt, Some(ClockDoubt::Jumped { ahead_ms: DAY, .. })));
        // The second sleep must last by itself, but does not delay the first.
        cluster.sleep(MONTH);
        cluster.run(PATIENCE * 2 / 3);
        assert_eq!(cluster.expiries(), vec![Some(-MONTH); count]);
        cluster.run(PATIENCE);
        assert_eq!(cluster.expiries(), vec![RIGHT; count]);
    }
}

#[test]
fn lasting_jump_is_not_believed_against_the_majority() {
    let mut cluster = Cluster::running(&[0, 0, 0]);
    cluster.jump(0, MONTH);
    for _ in 0..200 {
        cluster.run(MINUTE);
        assert!(cluster.expiries()[0] <= OF_MAJORITY);
        assert_eq!(cluster.expiries()[1..], [RIGHT; 2]);
    }
    assert_eq!(cluster.expiries()[0], OF_MAJORITY);
}

#[test]
fn agreement_outlives_an_absent_node_and_a_restart_but_not_for_ever() {
    let mut cluster = Cluster::running(&[0, 0, 0]);
    (cluster.cut_off, cluster.leader) = (vec![0], 1);
    cluster.restart(1, MONTH);
    cluster.run(DAY / 2);
    assert_eq!(cluster.expiries(), [RIGHT, OF_MAJORITY, RIGHT]);
    cluster.run(DAY);
    assert_eq!(cluster.expiries(), [RIGHT, Some(MONTH), RIGHT]);
}

#[test]
fn start_without_a_majority_waits_and_then_goes_by_its_own_clock() {
    let mut lost_quorum = Cluster::start(&[0, MONTH, 0]);
    lost_quorum.cut_off = vec![1, 2];
    for mut cluster in [Cluster::start(&[0, MONTH]), lost_quorum] {
        cluster.run(PATIENCE / 2);
        assert_eq!(cluster.expiries()[..2], [PAUSED; 2]);
        let left_ms = PATIENCE / 2;
        assert_eq!(
            cluster.clock(1).doubt(),
            Some(ClockDoubt::Unconfirmed { left_ms })
        );
        cluster.run(PATIENCE / 2);
        assert_eq!(cluster.expiries()[..2], [RIGHT, Some(MONTH)]);
    }
}

#[test]
fn first_node_does_not_outvote_the_second() {
    let mut cluster = Cluster::running(&[MONTH]);
    cluster.restart(1, 0);
    cluster.run(2 * PATIENCE);
    assert_eq!((cluster.expiries()[1], cluster.stamps()[1]), (RIGHT, 0));
}

#[test]
fn nobody_waits_for_nodes_that_say_nothing() {
    for (silent, own) in [(vec![1, 2], 0), (vec![0, 1], 2), (vec![0], 1), (vec![2], 1)] {
        let mut cluster = Cluster::start(&[0; 3]);
        cluster.silent = silent;
        cluster.run(SECOND);
        assert_eq!(cluster.expiries()[own], RIGHT);
    }
}

#[test]
fn nonsense_of_a_peer_counts_as_silence() {
    let cluster = Cluster::running(&[0, 0]);
    for bytes in [vec![], vec![1; 7], vec![0xff; 32], vec![0x7f; 32]] {
        let fields = BTreeMap::from([(CLOCK_TAG, bytes.into())]);
        assert!(!cluster.clock(0).hear_fetch(1, &fields));
    }
    assert_eq!(cluster.expiries(), [RIGHT; 2]);
}
