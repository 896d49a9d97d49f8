//! Several kavka processes that form one cluster. The brokers have the ids 1, 2, 3 and so on.

use std::collections::BTreeMap;
use std::path::Path;

use kavka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kavka_protocol::messages::metadata_response::MetadataResponsePartition;
use kavka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DescribeQuorumRequest, MetadataRequest,
    create_topics_request, describe_quorum_request,
};

use super::client::Client;
use super::node::{Node, kavka_command, wait_until};
use super::topic;

pub const CLUSTER_ID: &str = "a2F2a2EtY2x1c3Rlci1pdA";
/// The id of the controller in [`Cluster::with_own_controller`].
pub const CONTROLLER_ID: i32 = 100;

pub struct Cluster {
    nodes: BTreeMap<i32, Node>,
}

pub fn format(node: &Node, flags: &[&str]) {
    let mut format = kavka_command(&["format", "-t", CLUSTER_ID, "-c"].map(Path::new));
    let output = format.arg(node.properties_path()).args(flags).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

impl Cluster {
    /// Starts `brokers` nodes of the broker role and one node of the controller role.
    pub fn with_own_controller(brokers: i32, overrides: &[(&str, &str)]) -> Cluster {
        let roles = (1..=brokers)
            .map(|id| (id, "broker"))
            .chain([(CONTROLLER_ID, "controller")]);
        Cluster::formatted(&roles.collect::<Vec<_>>(), overrides).started()
    }

    /// Starts `count` nodes of both roles.
    pub fn of_combined_nodes(count: i32, overrides: &[(&str, &str)]) -> Cluster {
        let roles = (1..=count).map(|id| (id, "broker,controller"));
        Cluster::formatted(&roles.collect::<Vec<_>>(), overrides).started()
    }

    /// Formats nodes with the given ids and roles for a static quorum, and starts none of them.
    pub fn formatted(roles: &[(i32, &str)], overrides: &[(&str, &str)]) -> Cluster {
        Cluster::formatted_with(roles, overrides, &[])
    }

    /// The same with further flags for `kavka format`.
    pub fn formatted_with(roles: &[(i32, &str)], overrides: &[(&str, &str)], flags: &[&str]) -> Cluster {
        let mut nodes: BTreeMap<_, _> = roles
            .iter()
            .map(|(id, _)| (*id, Node::new(Vec::new(), &[])))
            .collect();
        let with_role = |role| roles.iter().filter(move |(_, roles)| roles.contains(role));
        let voters: Vec<_> = with_role("controller")
            .map(|(id, _)| format!("{id}@{}", nodes[id].controller_address()))
            .collect();
        let replication_factor = with_role("broker").count().clamp(1, 3).to_string();
        for (id, roles) in roles {
            let node = nodes.get_mut(id).unwrap();
            let listeners = roles
                .replace("broker", &format!("PLAINTEXT://{}", node.address()))
                .replace(
                    "controller",
                    &format!("CONTROLLER://{}", node.controller_address()),
                );
            node.configure(&[
                ("node.id", &id.to_string()),
                ("process.roles", roles),
                ("listeners", &listeners),
                ("advertised.listeners", &listeners),
                ("controller.quorum.bootstrap.servers", ""),
                ("controller.quorum.voters", &voters.join(",")),
                ("offsets.topic.replication.factor", &replication_factor),
                ("transaction.state.log.replication.factor", &replication_factor),
                ("transaction.state.log.num.partitions", "5"),
            ]);
            node.configure(overrides);
            format(node, flags);
        }
        Cluster { nodes }
    }

    /// Starts all nodes and waits until each broker knows all others.
    pub fn started(mut self) -> Cluster {
        self.start_together(&Vec::from_iter(self.nodes.keys().copied()));
        let brokers = self.running_brokers();
        for id in &brokers {
            let mut client = self.client(*id);
            wait_until("all brokers are unfenced", || {
                client.call(12, &MetadataRequest::default()).brokers.len() == brokers.len()
            });
        }
        self
    }

    /// Starts nodes that may need each other before their brokers listen.
    pub fn start_together(&mut self, ids: &[i32]) {
        ids.iter().for_each(|id| self.node(*id).launch());
        ids.iter().for_each(|id| self.node(*id).wait_until_it_listens());
    }

    pub fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub fn client(&self, id: i32) -> Client {
        Client::connect(self.nodes[&id].address())
    }

    /// Returns the brokers that are neither ended nor paused.
    pub fn running_brokers(&self) -> Vec<i32> {
        let running = self
            .nodes
            .iter()
            .filter(|(_, node)| node.is_broker() && node.is_running());
        running.map(|(id, _)| *id).collect()
    }

    /// Creates a topic with one partition for each list of replicas, and waits until all brokers know it.
    pub fn create_topic(&self, name: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) {
        let assignments = (0..).zip(replicas).map(|(index, ids)| {
            create_topics_request::CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(ids.iter().copied().map(BrokerId).collect())
        });
        let creatable = topic::creatable(name, -1, configs)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect());
        topic::create_as(&mut self.client(self.running_brokers()[0]), creatable);
        self.wait_for_partition(name, 0, "the topic is known", |_| true);
    }

    /// Gives a stopped node a new, formatted disk.
    pub fn exchange_disk(&self, id: i32) {
        std::fs::remove_dir_all(self.nodes[&id].data()).unwrap();
        format(&self.nodes[&id], &[]);
    }

    /// Starts to move a partition to these replicas.
    pub fn reassign(&self, name: &str, index: i32, replicas: &[i32]) {
        let partition = ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(Some(replicas.iter().copied().map(BrokerId).collect()));
        let moved = ReassignableTopic::default()
            .with_name(topic::name(name))
            .with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]);
        // A broker may end before it answers, so the request goes to the controller if there is only one.
        let mut client = match self.nodes.get(&CONTROLLER_ID) {
            Some(controller) => Client::connect(controller.controller_address()),
            None => self.client(self.running_brokers()[0]),
        };
        assert_eq!(client.call(0, &request).responses[0].partitions[0].error_code, 0);
    }

    /// Waits until each running broker describes the partition so that `condition` holds.
    pub fn wait_for_partition(
        &self,
        name: &str,
        index: i32,
        what: &str,
        condition: impl Fn(&MetadataResponsePartition) -> bool,
    ) -> MetadataResponsePartition {
        let mut described = None;
        for id in self.running_brokers() {
            let mut client = self.client(id);
            wait_until(what, || {
                let topics = client
                    .call(12, &MetadataRequest::default().with_topics(None))
                    .topics
                    .into_iter();
                let mut partitions = topics
                    .filter(|topic| topic.name == Some(topic::name(name)))
                    .flat_map(|topic| topic.partitions);
                described = partitions.find(|partition| partition.partition_index == index);
                described.as_ref().is_some_and(&condition)
            });
        }
        described.unwrap()
    }

    /// Waits until a running broker leads the partition, and returns its id.
    pub fn leader(&self, name: &str, index: i32) -> i32 {
        let running = self.running_brokers();
        let is_led = |partition: &MetadataResponsePartition| running.contains(&partition.leader_id.0);
        self.wait_for_partition(name, index, "a running broker leads", is_led)
            .leader_id
            .0
    }

    pub fn wait_for_isr(&self, name: &str, index: i32, isr: &[i32]) {
        self.wait_for_partition(name, index, &format!("the ISR is {isr:?}"), |partition| {
            partition.isr_nodes.len() == isr.len() && partition.isr_nodes.iter().all(|id| isr.contains(&id.0))
        });
    }

    /// Produces one record with acks=all as a client would, with retries, and returns its offset.
    pub fn produce(&self, name: &str, index: i32, value: &str) -> i64 {
        let mut offset = Err(0);
        wait_until("the record is acknowledged", || {
            let mut leader = self.client(self.leader(name, index));
            offset = topic::produce(&mut leader, name, index, topic::batch(None, &[value.to_owned()]));
            offset.is_ok()
        });
        offset.unwrap()
    }

    /// Reads all values of the partition from its leader.
    pub fn values(&self, name: &str, index: i32) -> Vec<String> {
        let leader = self.nodes[&self.leader(name, index)].address();
        topic::read_all(leader, name, index)
            .iter()
            .map(topic::value_of)
            .collect()
    }

    pub fn active_controller(&self) -> i32 {
        let metadata_log = describe_quorum_request::TopicData::default()
            .with_topic_name(topic::name("__cluster_metadata"))
            .with_partitions(vec![Default::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![metadata_log]);
        let response = self.client(self.running_brokers()[0]).call(2, &request);
        response.topics[0].partitions[0].leader_id.0
    }
}
