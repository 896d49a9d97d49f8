//! Puts a question to all nodes side by side. A call fails only if no node answers it.

use futures_util::future::{BoxFuture, OptionFuture, join, join_all};

use super::{Coverage, Usage};
use crate::{Cluster, ClusterError, ClusterResult, Node, Route, check};
use kavka_client::ClientError;
use kavka_concepts::activity::changes::{self, Change, ChangesQuestion};
use kavka_concepts::activity::clients::ClientsQuestion;
use kavka_concepts::activity::{ActivityAnswer, ActivityQuestion, ActivityRequest};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

#[derive(Debug, Default)]
pub struct RecentChanges {
    /// The oldest comes first.
    pub changes: Vec<Change>,
    pub coverage: Coverage,
    /// How many events the nodes could not write since their starts.
    pub lost_events: u64,
}

impl Cluster {
    /// Asks the brokers, but not the nodes that are only controllers, which serve no application.
    pub async fn usage(&self, question: ClientsQuestion) -> ClusterResult<Usage> {
        let (answers, coverage) = self.ask_all(ActivityQuestion::Clients(question)).await?;
        let answers = answers.into_iter().filter_map(|answer| match answer {
            ActivityAnswer::Clients(clients) => Some(clients),
            _ => None,
        });
        Ok(Usage::of(answers, coverage))
    }

    /// The answer covers only these topics, or all if none is named.
    pub async fn usage_of(&self, topics: &[&str]) -> ClusterResult<Usage> {
        let mut question = ClientsQuestion::default();
        question.topics.extend(topics.iter().map(|it| (*it).to_owned()));
        let mut usage = self.usage(question).await?;
        usage
            .asked_topics
            .extend(topics.iter().map(|it| (*it).to_owned()));
        Ok(usage)
    }

    /// The bytes that clients have written and read since the start of each broker.
    pub async fn bytes_of_clients(&self) -> ClusterResult<([f64; 2], Coverage)> {
        let (answers, coverage) = self.ask_all(ActivityQuestion::Totals).await?;
        let sums = answers
            .iter()
            .fold([0.0; 2], |[written, read], answer| match answer {
                ActivityAnswer::Totals { bytes_in, bytes_out } => [written + bytes_in, read + bytes_out],
                _ => [written, read],
            });
        Ok((sums, coverage))
    }

    pub async fn recent_changes(&self, question: ChangesQuestion) -> ClusterResult<RecentChanges> {
        let since_ms = question.since_ms.unwrap_or(0);
        let (answers, mut coverage) = self.ask_all(ActivityQuestion::Changes(question)).await?;
        coverage.complete_since_ms = since_ms;
        let (mut all, mut lost_events) = (Vec::new(), 0);
        for answer in answers {
            if let ActivityAnswer::Changes(of_node) = answer {
                coverage.complete_since_ms = coverage.complete_since_ms.max(of_node.complete_since_ms);
                all.extend(of_node.changes);
                lost_events = of_node.lost_events.saturating_add(lost_events);
            }
        }
        Ok(RecentChanges {
            changes: changes::merge(all),
            coverage,
            lost_events,
        })
    }

    /// Closes the connections of a principal, such as `User:alice`, and returns their number.
    pub async fn close_connections_of(&self, user: String) -> ClusterResult<(usize, Coverage)> {
        let (answers, coverage) = self.ask_all(ActivityQuestion::Close { user }).await?;
        let counts = answers.iter().map(|answer| match answer {
            ActivityAnswer::Closed { connections } => *connections,
            _ => 0,
        });
        Ok((counts.fold(0, usize::saturating_add), coverage))
    }

    fn ask_all(
        &self,
        question: ActivityQuestion,
    ) -> BoxFuture<'_, ClusterResult<(Vec<ActivityAnswer>, Coverage)>> {
        Box::pin(async move {
            // A fenced broker may still have connections. If it is down, its part is missing.
            let brokers = self.registrations_with_fenced().await?.nodes;
            let ask = async |broker: &Node, id: i32| (id, self.ask_node(broker, id, &question).await);
            let asks_controllers =
                !matches!(question, ActivityQuestion::Clients(_) | ActivityQuestion::Totals);
            let (mut results, quorum) = join(
                join_all(brokers.iter().map(|it| ask(&it.node, it.node.id))),
                OptionFuture::from(asks_controllers.then(|| self.describe_quorum())),
            )
            .await;
            let Some((relay, _)) = brokers
                .iter()
                .zip(&results)
                .find(|(_, (_, result))| result.is_ok())
            else {
                // What a node has said explains more than the silence of another.
                let errors = results.into_iter().filter_map(|(_, result)| result.err());
                let error = errors.min_by_key(|error| !matches!(error, ClusterError::Api(_)));
                return Err(error.unwrap_or_else(|| ClusterError::left_out("the brokers")));
            };
            let (mut answers, mut coverage) = (Vec::new(), Coverage::default());
            match quorum {
                Some(Ok(quorum)) => {
                    let voters = quorum.partition.current_voters.iter().map(|it| it.replica_id.0);
                    let others = voters.filter(|id| brokers.iter().all(|it| it.node.id != *id));
                    results.extend(join_all(others.map(|id| ask(&relay.node, id))).await);
                }
                Some(Err(error)) => drop(
                    coverage
                        .missing
                        .insert("the controllers".to_owned(), error.to_string()),
                ),
                None => {}
            }
            for (id, result) in results {
                match result {
                    Ok(answer) => {
                        answers.push(answer);
                        coverage.nodes.push(id);
                    }
                    Err(error) => drop(coverage.missing.insert(format!("node {id}"), error.to_string())),
                }
            }
            coverage.nodes.sort_unstable();
            Ok((answers, coverage))
        })
    }

    /// The broker passes the question on if `node_id` is not its own.
    async fn ask_node(
        &self,
        broker: &Node,
        node_id: i32,
        question: &ActivityQuestion,
    ) -> ClusterResult<ActivityAnswer> {
        let fields = ActivityRequest {
            node_id,
            question: question.clone(),
        }
        .to_fields();
        let request = |_| DescribeClusterRequest::default().with_unknown_tagged_fields(fields.clone());
        let read = |response: DescribeClusterResponse| {
            check(response.error_code, response.error_message.as_ref())?;
            let unsupported = "Apache Kafka keeps no record of its clients or of changes.";
            ActivityAnswer::in_response(&response.unknown_tagged_fields)
                .ok_or_else(|| ClusterError::api(ErrorCode::UnsupportedVersion, unsupported))?
                .map_err(|error| ClusterError::Invalid(format!("The node's answer makes no sense: {error}")))
        };
        let client = self.only_at(broker.address.clone());
        let answer = tokio::time::timeout(
            self.settings().request_timeout,
            client.call(Route::Any, request, read),
        );
        answer.await.unwrap_or_else(|_| Err(ClientError::TimedOut.into()))
    }
}
