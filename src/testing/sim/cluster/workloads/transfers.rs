//! Transactions that write one value to two partitions, for runs in which markers get lost. In the end no
//! transaction may be half visible, unless nobody could know that it was committed.
//!
//! Each has a transactional id of its own, so that the coordinator's record of it lasts. Some ids get a
//! second transaction in the other two partitions. After an abort in the old protocol, its commit looks just
//! like that of the first one in version 2.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use kavka_history::history::Isolation;

use super::super::setup::Setup;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause};
use super::operator::Commands;
use super::producers::new_value;
use super::transactions::{Instance, STATE};
use super::{Activities, Activity, Workload};
use kavka_protocol::ErrorCode;

pub const TRANSFERS: Topic = Topic {
    name: "transfers",
    partitions: 4,
    is_compacted: false,
};

#[derive(Debug)]
struct Transfer {
    id: String,
    value: u64,
    partitions: [i32; 2],
    is_commit_sent: bool,
    /// The coordinator has acknowledged the commit or the abort.
    has_ended: bool,
    /// True if the coordinator's last record tells the outcome: it is of version 2, and nothing has followed.
    is_provable: bool,
}

pub struct Transfers {
    transfers: Rc<RefCell<Vec<Transfer>>>,
    commands: Commands,
}

impl Transfers {
    pub fn new(commands: Commands) -> Self {
        Self {
            transfers: Rc::default(),
            commands,
        }
    }
}

impl Workload for Transfers {
    fn topics(&self) -> Vec<Topic> {
        vec![TRANSFERS, STATE]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        let transfers = self.transfers.clone();
        activities.spawn(world, "a transfer", async move |client, activity| {
            keep_transferring(client, activity, &transfers).await;
        });
    }

    fn judge(&self, world: &mut World) {
        // A transaction that began while its coordinator's clock was ahead would not time out within the run.
        let mut abandoned = Vec::new();
        for transfer in self.transfers.borrow_mut().iter_mut().filter(|it| !it.has_ended) {
            transfer.is_provable = false;
            abandoned.push(transfer.id.clone());
        }
        world.complete("the abandoned ids are fenced", async move |mut client| {
            for id in abandoned {
                while Instance::start(&mut client, &id).await.is_err() {}
            }
        });
        let [written, visible] = [Isolation::ReadUncommitted, Isolation::ReadCommitted].map(|isolation| {
            world.complete("the transfers are read", async move |client| {
                read(client, isolation).await
            })
        });
        let invariants = world.invariants.borrow();
        for transfer in self.transfers.borrow().iter() {
            let count_in = |read: &BTreeSet<_>| {
                let partitions = transfer.partitions.iter();
                partitions
                    .filter(|index| read.contains(&(**index, transfer.value)))
                    .count()
            };
            let (written, visible) = (count_in(&written), count_in(&visible));
            assert!(
                transfer.is_commit_sent || visible == 0,
                "an aborted transaction is visible: {transfer:?}"
            );
            // A command that names the id has fenced it, which replaces the coordinator's record.
            let is_fenced = self
                .commands
                .borrow()
                .iter()
                .any(|command| command.ends_with(&transfer.id));
            let is_known = !invariants.has_lost(TRANSFERS.name) || (transfer.is_provable && !is_fenced);
            if is_known && !invariants.has_lost(STATE.name) {
                assert!(
                    visible == written || (visible == 0 && !(transfer.is_commit_sent && transfer.has_ended)),
                    "a transaction is half visible, with {visible} of its {written} records: {transfer:?}"
                );
            }
        }
    }
}

/// Each value with the index of its partition.
async fn read(mut client: Client, isolation: Isolation) -> BTreeSet<(i32, u64)> {
    let mut values = BTreeSet::new();
    for index in 0..TRANSFERS.partitions {
        let records = client.read_from(&TRANSFERS.partition(index), 0, isolation).await;
        values.extend(records.into_iter().map(|(_, value)| (index, value)));
    }
    values
}

async fn keep_transferring(mut client: Client, activity: &Activity, transfers: &RefCell<Vec<Transfer>>) {
    let cluster = client.setup.clone();
    while activity.goes_on() {
        let id = format!("transfer-{}-id", new_value());
        let has_transactions_v2 = cluster.has_transactions_v2 && fastrand::u8(..4) > 0;
        client.setup = Rc::new(Setup {
            has_transactions_v2,
            ..(*cluster).clone()
        });
        let mut pairs = vec![[0, 1], [2, 3]];
        fastrand::shuffle(&mut pairs);
        pairs.truncate(if has_transactions_v2 && fastrand::u8(..4) > 0 {
            1
        } else {
            2
        });
        while let Some(partitions) = pairs.pop() {
            let mut transfer = Transfer {
                id: id.clone(),
                value: new_value(),
                partitions,
                is_commit_sent: false,
                has_ended: false,
                is_provable: has_transactions_v2 && pairs.is_empty(),
            };
            if make(&mut client, &mut transfer).await.is_ok() {
                activity.count_success();
            }
            transfers.borrow_mut().push(transfer);
            pause(50..400).await;
        }
    }
}

async fn make(client: &mut Client, transfer: &mut Transfer) -> Result<(), ErrorCode> {
    let mut producer = Instance::start(client, &transfer.id).await?;
    for index in transfer.partitions {
        producer
            .produce(&TRANSFERS.partition(index), (None, Some(transfer.value)))
            .await?;
    }
    transfer.is_commit_sent = fastrand::u8(..3) > 0;
    producer.end(transfer.is_commit_sent).await?;
    transfer.has_ended = true;
    Ok(())
}
