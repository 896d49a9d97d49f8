//! Caps the bytes that each user, and all together, add to the audit trail in a day. Pure.

use std::collections::HashMap;

use kavka_io::clock::MonotonicMs;

const DAY_MS: f64 = 86_400_000.0;
/// Further payers share one account.
const ACCOUNTS_MAX: usize = 10_000;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Overdrawn {
    User,
    Node,
}

/// What was spent comes back evenly, a whole budget in a day.
#[derive(Default)]
struct Account {
    spent: f64,
    at_ms: MonotonicMs,
}

impl Account {
    fn spent_at(&mut self, now_ms: MonotonicMs, per_day: f64) -> f64 {
        self.spent = (self.spent - (now_ms - self.at_ms) as f64 / DAY_MS * per_day).max(0.0);
        self.at_ms = now_ms;
        self.spent
    }
}

/// All times are monotonic.
pub(super) struct AuditBudget {
    user_per_day: f64,
    node_per_day: f64,
    users: HashMap<String, Account>,
    node: Account,
}

impl AuditBudget {
    pub fn new(user_per_day: u64, node_per_day: u64) -> Self {
        Self {
            user_per_day: user_per_day.min(node_per_day / 4) as f64,
            node_per_day: node_per_day as f64,
            users: HashMap::new(),
            node: Account::default(),
        }
    }

    /// The event may fill the budgets up to so many `eighths`.
    pub fn spend(
        &mut self,
        payer: &str,
        bytes: usize,
        eighths: u64,
        now_ms: MonotonicMs,
    ) -> Result<(), Overdrawn> {
        let has_account = self.users.len() < ACCOUNTS_MAX || self.users.contains_key(payer);
        let user = self
            .users
            .entry(if has_account { payer } else { "" }.to_owned())
            .or_default();
        let by_user = user.spent_at(now_ms, self.user_per_day) + bytes as f64;
        let by_node = self.node.spent_at(now_ms, self.node_per_day) + bytes as f64;
        let part = eighths as f64 / 8.0;
        // The last quarter of the node's budget is kept for those who have written little.
        let part_of_node = match by_user <= self.user_per_day / 32.0 {
            true => 0.75 + part * 0.25,
            false => part * 0.75,
        };
        if by_user > self.user_per_day * part {
            return Err(Overdrawn::User);
        }
        if by_node > self.node_per_day * part_of_node {
            return Err(Overdrawn::Node);
        }
        (user.spent, self.node.spent) = (by_user, by_node);
        Ok(())
    }

    pub fn close_idle_accounts(&mut self, now_ms: MonotonicMs) {
        self.users
            .retain(|_, account| account.spent_at(now_ms, self.user_per_day) > 0.0);
    }
}
