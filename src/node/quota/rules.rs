//! Finds the limit of a client and the clients with which it shares it. Pure.
//!
//! The rules of the user come first, then those of the default user, then those without a user. Within each,
//! the client id comes first, then the default client id, then the rule without a client id.

use std::collections::HashMap;

use kavka_concepts::client_quotas::{CLIENT_ID, ClientQuotaEntity, USER};

/// A client, or the clients that share a limit. For the latter, an empty name stands for all names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct QuotaClient<'a> {
    /// The name of the principal, without its type.
    pub user: &'a str,
    pub client_id: &'a str,
}

const ALL_NAMES: &str = "";

/// Limits by user or by client id. A quota's entity gives a name, names the default, or lacks that part.
#[derive(Debug, Default)]
struct ByName<T> {
    named: HashMap<String, T>,
    default: T,
    absent: T,
}

/// A part of the rules, which is dropped when it has no limit left.
trait Limits: Default {
    fn is_empty(&self) -> bool;
}

impl Limits for Option<f64> {
    fn is_empty(&self) -> bool {
        self.is_none()
    }
}

impl<T: Limits> Limits for ByName<T> {
    fn is_empty(&self) -> bool {
        self.named.is_empty() && self.default.is_empty() && self.absent.is_empty()
    }
}

impl<T: Limits> ByName<T> {
    /// Applies `change` to the limits that `part`, the user or the client id of a quota's entity, selects.
    /// `part` is `None` if the entity lacks this part, and `Some(None)` if it names the default.
    fn change(&mut self, part: Option<&Option<String>>, change: impl FnOnce(&mut T)) {
        let name = match part {
            Some(Some(name)) => name,
            Some(None) => return change(&mut self.default),
            None => return change(&mut self.absent),
        };
        let mut limits = self.named.remove(name).unwrap_or_default();
        change(&mut limits);
        if !limits.is_empty() {
            self.named.insert(name.clone(), limits);
        } else if self.named.len() < self.named.capacity() / 4 {
            // The name stays removed, and the map is mostly empty now, so it gives its memory back.
            self.named.shrink_to_fit();
        }
    }
}

/// The limits of one kind of quota, such as `producer_byte_rate`, by user and then by client id.
#[derive(Debug, Default)]
pub(super) struct QuotaRules {
    users: ByName<ByName<Option<f64>>>,
}

impl QuotaRules {
    /// `None` removes the entity's limit.
    pub(super) fn set(&mut self, entity: &ClientQuotaEntity, limit: Option<f64>) {
        self.users.change(entity.get(USER), |client_ids| {
            client_ids.change(entity.get(CLIENT_ID), |slot| *slot = limit)
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Returns the client's limit, and the clients that share it.
    pub(super) fn find<'a>(&self, client: QuotaClient<'a>) -> Option<(f64, QuotaClient<'a>)> {
        let QuotaClient { user, client_id } = client;
        // Each level has the limits by client id, and the user of the clients that share one of them.
        let levels = [
            (self.users.named.get(user), user),
            (Some(&self.users.default), user),
            (Some(&self.users.absent), ALL_NAMES),
        ];
        for (by_client_id, user) in levels {
            let Some(by_client_id) = by_client_id else {
                continue;
            };
            let own_limit = by_client_id.named.get(client_id).unwrap_or(&by_client_id.default);
            // In Kafka the default client id does not cover the empty one.
            if let Some(limit) = own_limit
                && !client_id.is_empty()
            {
                return Some((*limit, QuotaClient { user, client_id }));
            }
            if let Some(limit) = by_client_id.absent {
                let client_id = ALL_NAMES;
                return Some((limit, QuotaClient { user, client_id }));
            }
        }
        None
    }
}
