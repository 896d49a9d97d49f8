//! Tries the ways that clients take: each address that the tool was given, and those of other listeners.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::TcpStream;

use kavka_client::Address;
use kavka_cluster_client::admin::registrations::Registrations;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::node_report::NodeReport;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An advertised address that neither a client nor this tool has reached.
#[derive(Debug)]
pub(crate) struct DeadEnd {
    pub(crate) listener: String,
    pub(crate) address: Address,
    pub(crate) cause: String,
}

/// Only the unused listeners are tried, because many a sound address cannot be reached from here. The tool
/// sends nothing, since it does not know their security settings.
pub(super) async fn dead_ends(report: Option<&NodeReport>) -> Vec<DeadEnd> {
    let try_one = async |(listener, host, port): (String, String, u16)| {
        let connecting = TcpStream::connect((host.as_str(), port));
        let cause = match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(connected) => connected.err()?.to_string(),
            Err(_) => "no answer came".to_owned(),
        };
        let address = Address::new(host, port);
        Some(DeadEnd {
            listener,
            address,
            cause,
        })
    };
    let unused = report
        .map(|report| report.unused_listeners.clone())
        .unwrap_or_default();
    join_all(unused.into_iter().map(try_one))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// What each bootstrap address says of the cluster. A single address has nothing to be compared with.
pub(super) async fn ask_bootstrap(cluster: &Cluster) -> Vec<(Address, ClusterResult<Registrations>)> {
    let addresses = &cluster.settings().bootstrap;
    let ask = async |address: &Address| {
        (
            address.clone(),
            cluster.only_at(address.clone()).registrations().await,
        )
    };
    join_all(addresses.iter().filter(|_| addresses.len() > 1).map(ask)).await
}
