//! The tagged fields that only kavka knows. Apache Kafka numbers its tags from 0, so it will not reach these,
//! and it skips them. A new format of a field needs a new tag.
//!
//! The numbers only have to be high and distinct.

/// In BrokerHeartbeat: the broker's reports on its logs.
pub const LOG_REPORTS_TAG: i32 = 27_489;
/// In ApiVersions: the question of `kavka health`, and its answer.
pub const HEALTH_TAG: i32 = 27_480;
/// In ApiVersions: whether a controller has ever been part of a quorum.
pub const FOUNDING_TAG: i32 = 27_481;
/// In DescribeCluster and DescribeQuorum: the question for a node's troubles, and its report. In
/// OffsetFetch: since when each offset has not moved, and when the group has last rebalanced.
pub const REPORT_TAG: i32 = 27_482;
/// In DescribeShareGroupOffsets: the question for a group's records in flight, and its answer.
pub const IN_FLIGHT_TAG: i32 = 27_483;
/// In DescribeTransactions: the question for the `ClientTransactionVersion` of each id, and its answer.
pub const CLIENT_VERSION_TAG: i32 = 27_484;
/// In DescribeCluster: the id of a node that is to rehearse its start, and the obstacles that it has met.
pub const REHEARSAL_TAG: i32 = 27_485;
/// In a partition of Produce: a copy append without its batches, and its answer. In ApiVersions: whether the
/// broker takes copy appends.
pub const COPY_TAG: i32 = 27_486;
/// In a partition of Produce: the batches of a copy append.
pub const COPIED_BATCHES_TAG: i32 = 27_487;
/// In DescribeCluster: a question of `kavka clients` or `kavka changes`, and its answer.
pub const ACTIVITY_TAG: i32 = 27_488;
/// In ApiVersions: the question for the name of the connection's own principal, and that name.
pub const PRINCIPAL_TAG: i32 = 27_490;
/// In a Fetch of the metadata log and in its response: what the sender knows of the time.
pub const CLOCK_TAG: i32 = 27_497;
/// In AlterPartitionReassignments: the revision that the journal of self-healing must have. In one of its
/// partitions: the replicas that it must have, or be moving to. In a config of IncrementalAlterConfigs: the
/// value that it must have.
pub const CONDITION_TAG: i32 = 27_498;
/// In UnregisterBroker and RemoveRaftVoter: an empty field, which says that the node is being retired. In the
/// response to UnregisterBroker: that the controller will remember this.
pub const RETIRE_TAG: i32 = 27_560;
/// In UnregisterBroker: the id of a retired node that is admitted again. The request itself names the broker
/// -1, so that a controller which skips this field unregisters nobody.
pub const ADMIT_TAG: i32 = 27_561;
/// In Vote: an empty field, by which a candidate says that it has saved the last copy of the metadata.
pub const LAST_COPY_TAG: i32 = 27_500;
/// In a partition of OffsetFetch: what the offset was about a minute ago, and since when.
pub const EARLIER_OFFSET_TAG: i32 = 27_510;
/// In a group of OffsetFetch: an empty field, which asks for no start where the group has committed nothing.
pub const WITHOUT_STARTS_TAG: i32 = 27_542;
/// In ListGroups: topics with commas between them. A group without members is listed only if it has offsets
/// on one of them.
pub const GROUPS_OF_TOPICS_TAG: i32 = 27_541;
/// In the record of a committed offset: how many partitions its topic had at the group's first commit.
pub const PARTITION_COUNT_TAG: i32 = 27_520;
/// In the record of a committed offset: an empty field, which says that a coordinator of an earlier release
/// has written it for a group that had committed nothing.
pub const PROVISIONAL_TAG: i32 = 27_521;
/// In BrokerHeartbeat: the defaults of topics that the broker's file sets.
pub const FILE_SUMMARY_TAG: i32 = 27_520;
/// In BrokerHeartbeat: one byte that says which of the broker's last syncs were slow.
pub const RECENT_SYNCS_TAG: i32 = 27_522;
