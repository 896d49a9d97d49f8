//! Takes rights away from the mirror and the backup for a while. All clients are anonymous, so the ACLs tell
//! them apart by their machines.

use super::super::setup::pick;
use super::super::workloads::client::{Client, pause, text};
use super::super::workloads::producers::COMPACTED;
use super::super::workloads::transactions::INPUT;
use super::applications::{GROUPS, OUTPUT, TRIMMED};
use super::faults::Fault;
use super::sites::{Link, SiteId, Sites};
use crate::isolation::note;
use crate::kinds::note_struck;
use kavka_io::sim_network::SimHost;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::create_acls_request::AclCreation;
use kavka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kavka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType, codes};

/// The names of the resources that have a DENY.
pub fn denied_in(image: &MetadataImage) -> Vec<String> {
    let denials = image
        .acls
        .by_id
        .values()
        .filter(|it| it.permission_type == codes::DENY);
    denials.map(|it| it.resource_name.to_string()).collect()
}

/// The user whose permission is revoked.
pub const LEAVER: &str = "User:leaver";

pub fn admits_leaver(image: &MetadataImage) -> bool {
    image.acls.by_id.values().any(|it| &*it.principal == LEAVER)
}

pub async fn revoke_leaver(admin: Client) {
    delete_while(admin, Some(LEAVER), codes::ALLOW, admits_leaver).await
}

pub async fn lift_denials(admin: Client) {
    delete_while(admin, None, codes::DENY, |image| !denied_in(image).is_empty()).await
}

async fn delete_while(
    mut admin: Client,
    principal: Option<&str>,
    permission: i8,
    has_any: fn(&MetadataImage) -> bool,
) {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(codes::ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(codes::ANY)
        .with_principal_filter(principal.map(text))
        .with_host_filter(None)
        .with_operation(codes::ANY)
        .with_permission_type(permission);
    while has_any(&admin.invariants.borrow().metadata) {
        let request = DeleteAclsRequest::default().with_filters(vec![filter.clone()]);
        let _ = admin.send_to(pick(&admin.setup.brokers), 3, request).await;
        pause(20..50).await;
    }
}

fn allow_everybody(kind: ResourceType, name: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(kind as i8)
        .with_resource_name(text(name))
        .with_resource_pattern_type(codes::LITERAL)
        .with_principal(text("User:*"))
        .with_host(text("*"))
        .with_operation(codes::ALL_OPERATIONS)
        .with_permission_type(codes::ALLOW)
}

/// A resource with any ACL is closed to all whom none allows, so an ALLOW for everybody comes first.
fn denial(link: Link, kind: ResourceType, name: &str, operation: i8) -> Vec<AclCreation> {
    let mut acls = vec![allow_everybody(kind, name)];
    for host in link.copier_hosts().into_iter().chain([link.command_host()]) {
        let acl = acls[0].clone().with_host(text(&SimHost::ip_of(host).to_string()));
        acls.push(acl.with_operation(operation).with_permission_type(codes::DENY));
    }
    acls
}

fn denial_of_list(link: Link) -> Vec<AclCreation> {
    denial(
        link,
        ResourceType::Cluster,
        CLUSTER_NAME,
        AclOperation::Describe as i8,
    )
}

impl Sites {
    /// No client can learn of a topic that it was never allowed to describe.
    fn has_seen(&self, link: Link, topic: &str) -> bool {
        match self.recorders {
            Some(_) => self
                .kept_times()
                .last()
                .is_some_and(|it| it.topics.contains_key(topic)),
            None => self.is_copying(link.to, topic),
        }
    }

    /// The source hides the topic from the programs of `link` until the faults are healed.
    pub fn hide(&mut self, link: Link, topic: &str) {
        self.create_acls(
            link.from,
            denial(link, ResourceType::Topic, topic, codes::ALL_OPERATIONS),
        );
    }

    /// Likewise, the source lists only the groups that those programs may describe.
    pub fn restrict_list_of_groups(&mut self, link: Link) {
        self.create_acls(link.from, denial_of_list(link));
    }

    /// The destination denies the programs of `link` this group until the faults are healed.
    pub fn deny_group(&mut self, link: Link, group: &str) {
        self.create_acls(
            link.to,
            denial(link, ResourceType::Group, group, codes::ALL_OPERATIONS),
        );
    }

    pub fn admit_leaver(&mut self, site: SiteId) {
        let acl = allow_everybody(ResourceType::Topic, INPUT.name);
        self.create_acls(site, vec![acl.clone(), acl.with_principal(text(LEAVER))]);
    }

    fn create_acls(&mut self, site: SiteId, acls: Vec<AclCreation>) {
        self.complete(site, "the ACLs are created", async move |mut admin| {
            let request = CreateAclsRequest::default().with_creations(acls);
            let _ = admin.send_to(pick(&admin.setup.brokers), 3, request).await;
        });
    }

    /// Denies the programs of `link` a topic or a group of `site`.
    pub fn deny(&mut self, link: Link, site: SiteId) {
        let (topic, group) = (pick(&[INPUT, OUTPUT, COMPACTED, TRIMMED]).name, pick(&GROUPS));
        let on_topic = |operation| denial(link, ResourceType::Topic, topic, operation);
        let on_group = denial(link, ResourceType::Group, group, codes::ALL_OPERATIONS);
        let (what, acls) = match fastrand::u8(..5) {
            0 => (format!("the group {group}"), on_group),
            1 => (
                format!("the group {group}, which it hides"),
                [on_group, denial_of_list(link)].concat(),
            ),
            2 | 3 if self.has_seen(link, topic) => (
                format!("{topic}, which it hides"),
                on_topic(codes::ALL_OPERATIONS),
            ),
            _ => {
                let operation = pick(&[AclOperation::Read, AclOperation::DescribeConfigs]);
                (format!("{operation:?} on {topic}"), on_topic(operation as i8))
            }
        };
        let duration_ms = pick(&[200, 900, 1800]);
        note(format_args!(
            "for {duration_ms} ms, site {site} denies {link:?} {what}"
        ));
        self.disturb(duration_ms as i64);
        self.worlds[site].spawn(async move |mut admin| {
            let request = CreateAclsRequest::default().with_creations(acls);
            let response = admin.send_to(pick(&admin.setup.brokers), 3, request).await;
            if response.is_ok_and(|it| it.results.iter().all(|it| it.error_code == 0)) {
                note_struck(Fault::Denial);
            }
            pause(duration_ms..duration_ms + 1).await;
            lift_denials(admin).await;
        });
    }
}
