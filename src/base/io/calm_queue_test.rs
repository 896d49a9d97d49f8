use std::future::poll_fn;
use std::sync::mpsc;
use std::task::{Wake, Waker};

use tokio::runtime::Builder;
use tokio::sync::mpsc as channel;

use super::*;

const LONG: Duration = Duration::from_secs(3600);

/// Stands for tokio: it notes which tasks were reported to it.
struct Reported(usize, Arc<Mutex<Vec<usize>>>);

impl Wake for Reported {
    fn wake(self: Arc<Self>) {
        self.1.lock().push(self.0);
    }
}

type Pending = Queued<Pin<Box<dyn Future<Output = ()>>>>;

/// Tasks that the test wakes and polls by hand, on a calm node.
struct Node {
    queue: Arc<CalmQueue>,
    tasks: Vec<Option<Pending>>,
    reported: Arc<Mutex<Vec<usize>>>,
    panics: Arc<AtomicBool>,
}

impl Node {
    /// A thread adopts only one queue, so `test` gets a new one.
    fn with(tasks: usize, test: impl FnOnce(&mut Self) + Send + 'static) {
        let run = move || {
            let mut node = Self {
                queue: CalmQueue::new(LONG),
                tasks: Vec::new(),
                reported: Arc::default(),
                panics: Arc::default(),
            };
            node.queue.clone().adopt_this_thread();
            node.queue.set_calm(true);
            for number in 0..tasks {
                let panics = node.panics.clone();
                let future = poll_fn(move |_| {
                    assert!(!panics.load(SeqCst), "on purpose");
                    Poll::Pending
                });
                node.tasks.push(Some(queued(Box::pin(future))));
                node.poll(number);
            }
            test(&mut node);
        };
        std::thread::spawn(run).join().unwrap();
    }

    fn poll(&mut self, number: usize) -> Vec<usize> {
        let waker = Waker::from(Arc::new(Reported(number, self.reported.clone())));
        let task = self.tasks[number].as_mut().unwrap();
        assert!(Pin::new(task).poll(&mut Context::from_waker(&waker)).is_pending());
        self.reported()
    }

    fn wake(&self, numbers: impl IntoIterator<Item = usize>) -> Vec<usize> {
        for number in numbers {
            ArcWake::wake_by_ref(self.tasks[number].as_ref().unwrap().task.as_ref().unwrap());
        }
        self.reported()
    }

    fn reported(&self) -> Vec<usize> {
        std::mem::take(&mut self.reported.lock())
    }
}

#[test]
fn each_task_is_reported_once_when_the_one_before_has_been_polled() {
    Node::with(3, |node| {
        assert_eq!(node.wake([2, 0, 2, 1, 0]), [2]);
        assert_eq!(
            [2, 0, 1].map(|number| node.poll(number)),
            [vec![0], vec![1], vec![]]
        );
        assert_eq!(node.wake([1]), [1]);
    });
}

#[test]
fn no_task_of_a_busy_node_waits() {
    Node::with(4, |node| {
        assert_eq!(node.wake([0, 1]), [0]);
        node.queue.set_calm(false);
        assert_eq!(node.wake([2, 3]), [1, 2, 3]);
    });
}

#[test]
fn task_that_finds_the_queue_full_is_reported_at_once() {
    Node::with(WAITING_MAX + 2, |node| {
        assert_eq!(node.wake(0..=WAITING_MAX), [0]);
        assert_eq!(node.wake([WAITING_MAX + 1]), [WAITING_MAX + 1]);
    });
}

#[test]
fn task_that_ends_or_panics_holds_nobody_up() {
    Node::with(5, |node| {
        assert_eq!(node.wake(0..5), [0]);
        (node.tasks[1], node.tasks[0]) = (None, None);
        assert_eq!(node.reported(), [2]);
        node.panics.store(true, SeqCst);
        assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| node.poll(2))).is_err());
        assert_eq!(node.reported(), [3]);
    });
}

#[test]
fn old_round_is_ended_by_a_poll_and_by_the_lookout_but_not_by_a_wake_up() {
    let endings: [fn(&mut Node) -> Vec<usize>; 2] = [
        |node| node.poll(0),
        |node| {
            node.queue.end_old_round();
            node.reported()
        },
    ];
    for end in endings {
        Node::with(4, move |node| {
            assert_eq!(node.wake(0..3), [0]);
            node.queue.end_old_round();
            assert!(node.reported().is_empty());
            node.queue.round.lock().began = Instant::now().checked_sub(LONG * 2);
            assert_eq!(node.wake([3]), [3]);
            assert_eq!(end(node), [1, 2]);
        });
    }
}

/// Tokens travel between tasks in all the ways in which a task can wake. There is neither a timer nor a
/// lookout, so one lost wake-up would stop a token for ever.
#[test]
fn no_wake_up_is_lost_while_the_node_changes_between_calm_and_busy() {
    const TASKS: usize = 2 * WAITING_MAX;
    for (seed, tokens, round_micros) in [(1, 2, 3_600_000_000), (2, 4, 50), (3, TASKS, 500), (4, 4, 0)] {
        let queue = CalmQueue::new(Duration::from_micros(round_micros));
        let adopting = queue.clone();
        let runtime = Builder::new_multi_thread()
            .worker_threads(3)
            .on_thread_start(move || adopting.clone().adopt_this_thread())
            .build()
            .unwrap();
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..TASKS).map(|_| channel::channel(tokens)).unzip();
        let (arrive, arrivals) = mpsc::channel();
        for (number, mut receiver) in (0..).zip(receivers) {
            let (senders, arrive, queue) = (senders.clone(), arrive.clone(), queue.clone());
            let mut random = fastrand::Rng::with_seed(seed * 1000 + number);
            let relay = async move {
                while let Some(hops_left) = receiver.recv().await {
                    let (next, arrive) = (senders[random.usize(..TASKS)].clone(), arrive.clone());
                    let pass_on = move || match hops_left {
                        0 => arrive.send(()).unwrap(),
                        _ => next.try_send(hops_left - 1).unwrap(),
                    };
                    match random.u8(..20) {
                        0 => queue.set_calm(random.u8(..4) > 0),
                        1 => tokio::task::yield_now().await,
                        _ => {}
                    }
                    match random.u8(..10) {
                        0 => drop(tokio::task::spawn_blocking(pass_on)),
                        1 => drop(tokio::spawn(async move { pass_on() })),
                        _ => pass_on(),
                    }
                }
            };
            runtime.spawn(async move { queued(relay).await });
        }
        for sender in &senders[..tokens] {
            sender.try_send(10_000 / tokens).unwrap();
        }
        for _ in 0..tokens {
            assert_eq!(
                arrivals.recv_timeout(Duration::from_secs(120)),
                Ok(()),
                "seed {seed}"
            );
        }
    }
}
