//! Picks the subscriber of a topic that takes the next partition, and the one that gives one up. Pure.
//!
//! The subscribers are sorted once by load, which is their number of partitions. The least loaded ones form a
//! range at the front, all at the same level. They take one partition each in turn; then the level is one
//! higher, and the range grows by the members that already had that load. The most loaded members give
//! partitions up in the same way from the back.
//!
//! For example, the members A, B and C with the loads 1, 1 and 2 take partitions in the order A, B (level 1),
//! then A, B, C (level 2), and so on.
//!
//! A member outside both ranges still has the load that it had at `begin`, so nothing is sorted again.

#[derive(Default)]
pub(crate) struct Balancer {
    /// Member indexes, sorted by load and then by index.
    members: Vec<usize>,
    least: LeastLoaded,
    most: MostLoaded,
}

/// The range `members[..end]`, in which `next` takes the next partition.
#[derive(Default)]
struct LeastLoaded {
    end: usize,
    /// The load that each member of the range has before it takes its partition in this round.
    level: isize,
    next: usize,
}

/// The range `members[start..end]`. The members after it have no partition of this topic left.
#[derive(Default)]
struct MostLoaded {
    start: usize,
    end: usize,
    /// The load that each member of the range has before it gives up its partition in this round.
    level: isize,
    /// The member just before this position gives up the next partition.
    next_end: usize,
}

impl Balancer {
    /// Starts on a topic that has at least one subscriber. Returns the highest load minus the lowest.
    /// `sizes` holds the load of each member, by its index.
    pub fn begin(&mut self, subscribers: &[usize], sizes: &[usize]) -> isize {
        self.members.clear();
        self.members.extend_from_slice(subscribers);
        self.members.sort_by_key(|member| (sizes[*member], *member));
        let count = self.members.len();
        let (lowest, highest) = (self.load(0, sizes), self.load(count - 1, sizes));
        // Both ranges begin empty. The first round of each moves its level by one, to `lowest` or `highest`,
        // and takes in the members with that load.
        self.least = LeastLoaded {
            end: 0,
            level: lowest - 1,
            next: 0,
        };
        self.most = MostLoaded {
            start: count,
            end: count,
            level: highest + 1,
            next_end: count,
        };
        highest - lowest
    }

    fn load(&self, place: usize, sizes: &[usize]) -> isize {
        sizes[self.members[place]].cast_signed()
    }

    /// Returns the member that takes the next partition, and assumes that it does.
    pub fn next_least_loaded(&mut self, sizes: &[usize]) -> usize {
        if self.least.next >= self.least.end {
            self.begin_round_of_taking(sizes);
        }
        let member = self.members[self.least.next];
        self.least.next += 1;
        member
    }

    /// Raises the level by one, and extends the range by the members that have that load.
    fn begin_round_of_taking(&mut self, sizes: &[usize]) {
        self.least.level += 1;
        while self.least.end < self.members.len() && self.load(self.least.end, sizes) == self.least.level {
            self.least.end += 1;
        }
        self.least.next = 0;
    }

    /// Returns the member that gives up the next partition, and assumes that it does. Returns `None` if all
    /// members are excluded.
    pub fn next_most_loaded(&mut self, sizes: &[usize]) -> Option<usize> {
        if self.most.next_end <= self.most.start {
            self.begin_round_of_giving(sizes);
        }
        self.most.next_end = self.most.next_end.checked_sub(1)?;
        Some(self.members[self.most.next_end])
    }

    /// Lowers the level, and extends the range towards the front by the members that have that load.
    fn begin_round_of_giving(&mut self, sizes: &[usize]) {
        let is_range_empty = self.most.end <= self.most.start;
        if is_range_empty && self.most.start > 0 {
            // No member is at this level, so it drops to the load of the member just before the range.
            self.most.level = self.load(self.most.start - 1, sizes);
        } else {
            self.most.level -= 1;
        }
        while self.most.start > 0 && self.load(self.most.start - 1, sizes) == self.most.level {
            self.most.start -= 1;
        }
        self.most.next_end = self.most.end;
    }

    /// Drops the member that `next_most_loaded` just returned, because it has no partition of this topic.
    pub fn exclude_most_loaded(&mut self) {
        // The member changes places with the last one of the range, which has had its turn in this round.
        self.most.end -= 1;
        self.members.swap(self.most.next_end, self.most.end);
    }

    /// True if a move between the two current levels would not improve the balance. Picking a member may
    /// change a level, so the caller asks again after it has picked a giver and a taker, before the move.
    pub fn is_balanced(&self) -> bool {
        self.most.level - self.least.level <= 1
    }
}
