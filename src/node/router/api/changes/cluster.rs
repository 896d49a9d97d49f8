//! The changes of features, nodes and voters, and the closing of a user's connections.

use bytes::Bytes;

use super::{codes_by, joined, on, value};
use crate::cluster::unregister_broker::admitted_node;
use crate::pipeline::auditing::{Audited, Deeds};
use crate::request::activity_request;
use kavka_concepts::activity::changes::ResourceKind::{Feature, Node, User};
use kavka_concepts::activity::{ActivityAnswer, ActivityQuestion, ActivityRequest};
use kavka_concepts::ids::uuid_text;
use kavka_protocol::ApiKey;
use kavka_protocol::messages::{
    AddRaftVoterRequest, DescribeClusterRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest,
    UnregisterControllerRequest, UpdateFeaturesRequest,
};
use kavka_protocol::private_tags::RETIRE_TAG;

impl Audited for UpdateFeaturesRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        const UNSAFE_DOWNGRADE: i8 = 3;
        deeds.overall_code = response.error_code;
        let codes = codes_by(response.results.iter().map(|it| (&it.feature, it.error_code)));
        for update in self.feature_updates.iter().filter(|_| !self.validate_only) {
            let is_unsafe = (update.upgrade_type == UNSAFE_DOWNGRADE).then(|| value("unsafe", true));
            let values = [value("level", update.max_version_level)]
                .into_iter()
                .chain(is_unsafe);
            // From version 2 on, the response has only the overall code.
            deeds.add(
                "set feature",
                on(Feature, &update.feature),
                values,
                codes.get(&update.feature).or(Some(&0)),
            );
        }
    }
}

impl Audited for UnregisterBrokerRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let (action, id) = match admitted_node(self) {
            Some(id) => ("admit node", id),
            None if self.unknown_tagged_fields.contains_key(&RETIRE_TAG) => ("retire node", self.broker_id.0),
            None => ("unregister broker", self.broker_id.0),
        };
        deeds.add(action, on(Node, &id.to_string()), [], Some(&response.error_code));
    }
}

impl Audited for UnregisterControllerRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let id = self.controller_id.to_string();
        deeds.add(
            "unregister controller",
            on(Node, &id),
            [],
            Some(&response.error_code),
        );
    }
}

impl Audited for AddRaftVoterRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let listeners = self
            .listeners
            .iter()
            .map(|it| format!("{}://{}:{}", it.name, it.host, it.port));
        let values = [
            value("directory id", uuid_text(self.voter_directory_id)),
            value("listeners", joined(listeners)),
        ];
        let id = self.voter_id.to_string();
        deeds.add("add voter", on(Node, &id), values, Some(&response.error_code));
    }
}

impl Audited for RemoveRaftVoterRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let values = [value("directory id", uuid_text(self.voter_directory_id))];
        let id = self.voter_id.to_string();
        deeds.add("remove voter", on(Node, &id), values, Some(&response.error_code));
    }
}

impl Audited for DescribeClusterRequest {
    fn may_change(version: i16, body: &Bytes) -> bool {
        let asked = activity_request(ApiKey::DescribeCluster, version, body);
        asked.is_some_and(|it| matches!(it.question, ActivityQuestion::Close { .. }))
    }

    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        if let Some(Ok(asked)) = ActivityRequest::in_request(&self.unknown_tagged_fields)
            && let ActivityQuestion::Close { user } = &asked.question
        {
            let mut values = vec![value("node", asked.node_id)];
            if let Some(Ok(ActivityAnswer::Closed { connections })) =
                ActivityAnswer::in_response(&response.unknown_tagged_fields)
            {
                values.push(value("connections", connections));
            }
            deeds.add(
                "close connections",
                on(User, user),
                values,
                Some(&response.error_code),
            );
        }
    }
}
