//! Makes the first seeds of a simulation inject every kind of fault, and checks that they do.
//!
//! What a seed draws changes with every change of the code, so the few seeds of CI cannot rely on luck. Each
//! of the first seeds therefore requires a share of the kinds. Its run gets a setup that allows them, and
//! tries each one until it has struck. All other seeds require nothing.
//!
//! The state here is that of one run, which has a process of its own (`isolation`).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use parking_lot::Mutex;

use crate::isolation::note;
use kavka_test_support::seeds::{are_few, run_seeds_or_few};

/// A run may take so much longer for its required kinds. Then it leaves the verdict to
/// `run_seeds_with_kinds`.
pub const OVERTIME_MS: i64 = 60_000;
const STRUCK: &str = "first strike of ";

thread_local! {
    /// The kinds that have yet to strike, in the order in which they are tried.
    static REQUIRED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static NOTED: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

pub trait Kind: Copy + Debug + PartialEq + 'static {
    const ALL: &'static [Self];

    fn name(self) -> String {
        format!("{}::{self:?}", std::any::type_name::<Self>())
    }

    fn all_but(others: &[Self]) -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(|kind| !others.contains(kind))
    }

    fn names_but(others: &[Self]) -> Vec<String> {
        Self::all_but(others).map(Self::name).collect()
    }

    fn names() -> Vec<String> {
        Self::names_but(&[])
    }
}

/// Declares an enum that is a `Kind`, so that a new variant cannot be missing from `ALL`.
macro_rules! kinds {
    ($(#[$doc:meta])* $visibility:vis enum $name:ident { $($(#[$kind_doc:meta])* $kind:ident,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $visibility enum $name { $($(#[$kind_doc])* $kind,)* }

        impl $crate::kinds::Kind for $name {
            const ALL: &'static [Self] = &[$(Self::$kind),*];
        }
    };
}
pub(crate) use kinds;

pub fn require(kind: impl Kind) {
    REQUIRED.with_borrow_mut(|required| required.push(kind.name()));
}

/// Shares the kinds among the seeds below `first_seeds`, and requires those of this seed.
pub fn require_share<K: Kind>(seed: u64, first_seeds: u64, left_out: &[K]) {
    let shares = K::all_but(left_out).zip((0..first_seeds).cycle());
    shares
        .filter(|(_, owner)| *owner == seed)
        .for_each(|(kind, _)| require(kind));
}

/// True if the run requires this kind, and it has not struck yet.
pub fn is_required(kind: impl Kind) -> bool {
    REQUIRED.with_borrow(|required| required.contains(&kind.name()))
}

/// The kind of this enum that the run must try next.
pub fn next_required<K: Kind>() -> Option<K> {
    let kind_of = |name: &String| K::ALL.iter().copied().find(|kind| kind.name() == *name);
    REQUIRED.with_borrow(|required| required.iter().find_map(kind_of))
}

/// Picks a required kind if there is one, and otherwise one of `choices`.
pub fn pick_kind<K: Kind>(choices: &[K]) -> K {
    next_required().unwrap_or_else(|| choices[fastrand::usize(..choices.len())])
}

/// Call this where a fault takes effect, and not where it is chosen.
pub fn note_struck(kind: impl Kind) {
    let name = kind.name();
    REQUIRED.with_borrow_mut(|required| required.retain(|other| *other != name));
    if NOTED.with_borrow_mut(|noted| noted.insert(name.clone())) {
        note(format_args!("{STRUCK}{name}"));
    }
}

/// The names of the kinds that have struck in the run with this history.
pub fn struck_in(history: &str) -> BTreeSet<String> {
    let notes = history.lines().filter_map(|line| line.split_once(STRUCK));
    notes.map(|(_, name)| name.to_owned()).collect()
}

/// Runs the seeds, of which each returns the kinds that have struck. `KAVKA_SEEDS=few` runs those below
/// `first_seeds`. Whenever all of these have run, each of the `expected` kinds must have struck in one.
pub fn run_seeds_with_kinds(
    default_count: u64,
    first_seeds: u64,
    expected: &[String],
    run: impl Fn(u64) -> BTreeSet<String> + Sync,
) {
    assert!(first_seeds <= default_count);
    let struck = Mutex::new(BTreeMap::new());
    run_seeds_or_few(default_count, first_seeds, |seed| {
        let kinds = run(seed);
        if seed < first_seeds {
            struck.lock().insert(seed, kinds);
        }
    });
    let struck = struck.into_inner();
    if are_few() || struck.len() as u64 == first_seeds {
        let is_missing = |name: &&String| !struck.values().any(|kinds| kinds.contains(*name));
        let missing = Vec::from_iter(expected.iter().filter(is_missing));
        assert!(
            missing.is_empty(),
            "no seed below {first_seeds} has injected {missing:?}"
        );
    }
}
