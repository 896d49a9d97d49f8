//! Finds the limit of a client and the clients with which it shares it. Pure.
//!
//! The rules of the user come first, then those of the default user, then those without a user. Within each,
//! the client id comes first, then the default client id, then the rule without a client id.

use std::collections::HashMap;

use crate::metadata::client_quotas::{CLIENT_ID, ClientQuotasImage, USER};

/// A client, or the clients that share a limit. For the latter, an empty name stands for all names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct QuotaClient<'a> {
    /// The name of the principal, without its type.
    pub user: &'a str,
    pub client_id: &'a str,
}

/// The three things that an entity can say about a user or about a client id.
#[derive(Debug, Default)]
struct ByName<T> {
    named: HashMap<String, T>,
    default: T,
    absent: T,
}

impl<T: Default> ByName<T> {
    fn slot(&mut self, part: Option<&Option<String>>) -> &mut T {
        match part {
            Some(Some(name)) => self.named.entry(name.clone()).or_default(),
            Some(None) => &mut self.default,
            None => &mut self.absent,
        }
    }
}

/// The limits of one key, by user and then by client id.
#[derive(Debug, Default)]
pub(super) struct QuotaRules {
    users: ByName<ByName<Option<f64>>>,
    count: usize,
}

impl QuotaRules {
    pub(super) fn new(image: &ClientQuotasImage, key: &str) -> Self {
        let mut rules = Self::default();
        for (entity, limit) in image.limits(key) {
            *rules.users.slot(entity.get(USER)).slot(entity.get(CLIENT_ID)) = Some(limit);
            rules.count += 1;
        }
        rules
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn find<'a>(&self, client: QuotaClient<'a>) -> Option<(f64, QuotaClient<'a>)> {
        let QuotaClient { user, client_id } = client;
        let levels = [
            (self.users.named.get(user), user),
            (Some(&self.users.default), user),
            (Some(&self.users.absent), ""),
        ];
        levels.into_iter().find_map(|(ids, user)| {
            let ids = ids?;
            match ids.named.get(client_id).unwrap_or(&ids.default) {
                // In Kafka the default client id does not cover the empty one.
                Some(limit) if !client_id.is_empty() => Some((*limit, QuotaClient { user, client_id })),
                _ => Some((ids.absent?, QuotaClient { user, client_id: "" })),
            }
        })
    }
}
