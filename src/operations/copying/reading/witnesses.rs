//! Finds the brokers whose metadata counts, and moves the client away from one that is behind.
//!
//! A broker that is cut off from its controller still answers. It then lacks the new topics, and names itself
//! as a leader after it was deposed, with log ends that are too low.
//!
//! Once it is fenced, its list of brokers differs from that of the others. That list is cheap to read, so all
//! known addresses are asked for it, and a broker with another list than the client's becomes a witness.
//!
//! The lists do not tell who is behind. If broker 1 lists 1 and 2, and broker 2 lists only itself, then 1 may
//! have missed its own fencing, or 2 may have missed the return of 1. So the client may turn to a broker on a
//! guess, but it ignores a witness only on proof: a later election, or the ISR of a leader.
//!
//! Some cut-off brokers cannot be recognized:
//!
//! - Until the controller fences one, which takes 9 seconds by default with KRaft, it passes for healthy. If
//!   the others become unreachable just then, a copy lacks the changes of configs and ACLs of those seconds
//!   until they answer again.
//! - It also passes for healthy if it lists no healthy broker, and none answers at another known address.
//!
//! The known addresses are the listed brokers, the bootstrap servers, and for ten minutes the brokers that
//! were listed before. Each silent one delays a comparison by `SILENCE_MAX`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use tokio::time::timeout;

use crate::reading::cluster_id;
use crate::{At, CopyResult, refuse};
use kavka_client::Address;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Metadata, Node, Partition};
use kavka_protocol::ErrorCode;

/// Asking all would cost a large cluster its whole metadata for each broker, every few seconds.
const WITNESSES: usize = 3;
/// An unlisted address that stays silent so long is passed over, because its broker may be gone for good.
const SILENCE_MAX: Duration = Duration::from_secs(3);

pub(super) struct Witness {
    pub address: Address,
    pub view: Metadata,
}

impl Witness {
    pub(crate) fn is_listed_in(&self, metadata: &Metadata) -> bool {
        metadata.brokers.iter().any(|it| it.address == self.address)
    }

    pub(crate) fn is_behind_any(&self, others: &[Self]) -> bool {
        others.iter().any(|it| it.is_ahead_of(&self.view))
    }

    /// True if this broker shows an election or a fencing that `other` has missed.
    pub(crate) fn is_ahead_of(&self, other: &Metadata) -> bool {
        self.view.known_topics().any(|(name, ours)| {
            other.topic(name).is_ok_and(|theirs| {
                let mut pairs = ours.partitions.iter().zip(&theirs.partitions);
                ours.id == theirs.id && pairs.any(|(ours, theirs)| self.is_newer(ours, theirs))
            })
        })
    }

    /// Only a leader adds brokers to an ISR, and only those that it lists. So if this broker leads, and does
    /// not list broker 2, then an ISR with broker 2 is from before broker 2 was fenced.
    fn is_newer(&self, ours: &Partition, theirs: &Partition) -> bool {
        if (ours.leader_epoch, ours.leader) != (theirs.leader_epoch, theirs.leader) {
            return ours.leader_epoch > theirs.leader_epoch;
        }
        let broker = |id: i32| self.view.brokers.iter().find(|it| it.id == id);
        let was_fenced = |id: &i32| !ours.isr.contains(id) && broker(*id).is_none();
        theirs.isr.iter().any(was_fenced)
            && ours
                .leader
                .and_then(broker)
                .is_some_and(|it| it.address == self.address)
    }
}

pub(super) fn disagreement(text: String) -> ClusterError {
    ClusterError::api(ErrorCode::LeaderNotAvailable, text)
}

/// The address counts too, because an operator may give the id of a cut-off broker to a new one.
pub(super) type BrokerList = BTreeSet<(i32, Address)>;

pub(super) fn list_of(brokers: &[Node]) -> BrokerList {
    brokers.iter().map(|it| (it.id, it.address.clone())).collect()
}

pub(super) fn choose_some(listed: &[Node]) -> Vec<Address> {
    fastrand::choose_multiple(listed.iter().map(|it| it.address.clone()), WITNESSES)
}

/// Returns `None` if the broker at `address` fails or does not answer soon.
async fn ask_briefly<T>(
    cluster: &Cluster,
    address: &Address,
    question: impl AsyncFnOnce(&Cluster) -> ClusterResult<T>,
) -> Option<T> {
    let client = cluster.only_at(address.clone()).without_delay_reports();
    let patience = SILENCE_MAX.min(cluster.settings().request_timeout / 2);
    timeout(patience, question(&client)).await.ok()?.ok()
}

/// The brokers that the one at `address` lists, unless it is silent or lists none.
async fn listed_at(cluster: &Cluster, address: &Address) -> Option<Vec<Node>> {
    let metadata = ask_briefly(cluster, address, async |it| it.metadata(Some(&[])).await).await?;
    Some(metadata.brokers).filter(|it| !it.is_empty())
}

/// Returns the source's cluster id. The client is going to move to the listed addresses, so this fails if one
/// of them, such as `localhost:9092`, leads to another cluster.
pub async fn confirmed_cluster_id(cluster: &Cluster) -> CopyResult<String> {
    let (id, listed) = (
        cluster_id(cluster).await.at_source()?,
        cluster.last_listed_nodes(),
    );
    let answers = join_all(
        listed
            .iter()
            .map(|it| ask_briefly(cluster, &it.address, cluster_id)),
    )
    .await;
    for (Node { address, .. }, answer) in listed.iter().zip(answers) {
        if let Some(text) = answer.and_then(|other| stranger_at(address, &id, &other)) {
            refuse!("{text}");
        }
    }
    Ok(id)
}

/// When no listed broker answers, this asks the bootstrap servers whether the cluster has new brokers or
/// new addresses. One that still lists a silent broker may be cut off, so the client does not turn to it.
pub async fn look_for_new_brokers(cluster: &Cluster) {
    let silent = cluster.last_listed_nodes();
    let is_new = |address: &Address| silent.iter().all(|it| it.address != *address);
    let others = cluster.settings().bootstrap.iter().filter(|it| is_new(it));
    let mut lists = join_all(others.map(|it| listed_at(cluster, it)))
        .await
        .into_iter()
        .flatten();
    if let Some(brokers) = lists.find(|brokers| brokers.iter().all(|it| is_new(&it.address))) {
        cluster.prefer(brokers[fastrand::usize(..brokers.len())].address.clone());
    }
}

/// Finds the brokers that may know more than those at `asked`: one for each list of brokers that differs from
/// `listed`, and each listed broker that has not given its list in time.
pub(super) async fn find_further(
    cluster: &Cluster,
    listed: &[Node],
    asked: &[Address],
) -> ClusterResult<Vec<Address>> {
    let own_list = list_of(listed);
    let is_listed = |address: &Address| listed.iter().any(|it| it.address == *address);
    // The client may have heard of another list since `listed` was read.
    let mut addresses = cluster.known_addresses();
    addresses.retain(|it| !is_listed(it));
    addresses.splice(..0, listed.iter().map(|it| it.address.clone()));
    addresses.retain(|it| !asked.contains(it));
    let answers = join_all(addresses.iter().map(|it| listed_at(cluster, it))).await;
    let (mut further, mut by_list) = (Vec::new(), BTreeMap::new());
    for (address, answer) in addresses.into_iter().zip(answers) {
        match answer.as_deref().map(list_of) {
            None => further.extend(Some(address).filter(is_listed)),
            Some(list) if list == own_list => {}
            Some(list) => {
                if is_listed(&address) || leads_to_own_cluster(cluster, &address).await? {
                    cluster.keep_known(&address);
                    by_list.entry(list).or_insert(address);
                }
            }
        }
    }
    further.extend(by_list.into_values());
    Ok(further)
}

/// The address of a former broker may lead to another cluster by now.
async fn leads_to_own_cluster(cluster: &Cluster, address: &Address) -> ClusterResult<bool> {
    Ok(ask_briefly(cluster, address, cluster_id).await == Some(cluster_id(cluster).await?))
}

/// Moves the client to a witness. From another cluster, it would never find its way back.
pub(super) async fn turn_to(cluster: &Cluster, address: &Address) -> ClusterResult<()> {
    let (id, other) = try_join(cluster_id(cluster), cluster_id(&cluster.only_at(address.clone()))).await?;
    stranger_at(address, &id, &other).map_or(Ok(()), |text| Err(disagreement(text)))?;
    cluster.prefer(address.clone());
    Ok(())
}

fn stranger_at(address: &Address, id: &str, other: &str) -> Option<String> {
    (other != id && !other.is_empty()).then(|| format!(
        "The source {id} advertises {address}, but the cluster {other} answers there. Correct its advertised.listeners."
    ))
}

/// Asks the witnesses at `addresses` for their metadata, and then the client's own broker. Returns the answer
/// of that broker, and the witnesses except those that are unlisted and provably behind. It may move the
/// client to another broker.
pub(super) async fn ask(
    cluster: &Cluster,
    addresses: Vec<Address>,
) -> ClusterResult<(Metadata, Vec<Witness>)> {
    let answers = join_all(addresses.into_iter().map(async |address| {
        let view = cluster.only_at(address.clone()).metadata(None).await?;
        ClusterResult::Ok(Witness { address, view })
    }))
    .await;
    let failure = answers.iter().find_map(|it| it.as_ref().err()).cloned();
    // If the listed addresses cannot be reached, a command still needs its bootstrap server for its report.
    if failure.is_none() {
        cluster.keep_to_listed_nodes();
    }
    let mut witnesses = Vec::from_iter(answers.into_iter().flatten());
    // The failure waits until the client has moved, because a cut-off broker lists a dead one for ever.
    let metadata = best_metadata(cluster, &witnesses).await?;
    failure.map_or(Ok(()), Err)?;
    // Say that broker 3 is fenced, and shows epoch 4 of a partition where another witness shows 5. It is
    // ignored, unless it seems ahead on another partition. Without topic ids, a recreated topic can cause
    // that, and it is then unknown who is behind.
    let is_ignored = |it: &&Witness| {
        !it.is_listed_in(&metadata) && it.is_behind_any(&witnesses) && !it.is_ahead_of(&metadata)
    };
    let ignored = Vec::from_iter(witnesses.iter().filter(is_ignored).map(|it| it.address.clone()));
    witnesses.retain(|it| !ignored.contains(&it.address));
    Ok((metadata, witnesses))
}

/// Reads the metadata of the client's broker, and turns to a witness if that seems to know more.
async fn best_metadata(cluster: &Cluster, witnesses: &[Witness]) -> ClusterResult<Metadata> {
    let metadata = cluster.metadata(None).await?;
    let find = |knows_more: &dyn Fn(&Witness) -> bool| {
        let witness = witnesses
            .iter()
            .filter(|it| knows_more(it) && !it.is_behind_any(witnesses))
            .min_by_key(|it| it.view.brokers.len())?;
        Some(&witness.address)
    };
    if let Some(address) = find(&|it| it.is_ahead_of(&metadata)) {
        turn_to(cluster, address).await?;
        // It may list brokers that were not asked, so the caller must begin again.
        return Err(disagreement(format!(
            "The broker at {address} has newer metadata than another one."
        )));
    }
    // If a witness lists fewer brokers, the client's broker has probably missed a fencing. If instead the
    // witness is cut off, it is soon fenced itself, and the client's former broker stays a witness.
    let listed = list_of(&metadata.brokers);
    match find(&|it| it.is_listed_in(&metadata) && !list_of(&it.view.brokers).is_superset(&listed)) {
        Some(address) => {
            turn_to(cluster, address).await?;
            cluster.metadata(None).await
        }
        None => Ok(metadata),
    }
}
