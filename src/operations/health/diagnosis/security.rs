//! Findings about certificates that end soon or have ended, and about Java classes for security. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name};
use kavka_concepts::node_report::TroubleKind;
use kavka_shell::units::duration;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let findings = case.reported().filter_map(|reported| {
        let TroubleKind::CertificateExpires {
            listener,
            expires_ms,
            file,
            issuer,
        } = reported.kind
        else {
            return None;
        };
        let id = reported.node;
        let of_issuer = issuer
            .as_ref()
            .map(|issuer| format!("of {} in the chain ", name(issuer)));
        let (of_issuer, listener) = (of_issuer.unwrap_or_default(), name(listener));
        let subject = format!("The certificate {of_issuer}of the listener {listener} of node {id}");
        let left_ms = expires_ms.saturating_sub(reported.now_ms);
        let finding = if left_ms > 0 {
            let title = format!("{subject} expires in {}.", duration(left_ms));
            let effect = "From then on, nobody can connect there.";
            Finding::new(Kind::CertificateExpires, Level::Advice, title, effect)
        } else {
            let title = format!("{subject} has expired.");
            let effect = "Clients and nodes that check it cannot connect there.";
            let expired_ms_ago = left_ms.saturating_neg();
            Finding::new(Kind::CertificateExpired, Level::Trouble, title, effect).since(Some(expired_ms_ago))
        };
        let finding = finding.step(way_to_renew(file.as_deref()));
        Some(match issuer {
            Some(_) => finding.step("If no client needs that certificate, take it out of the chain instead."),
            None => finding,
        })
    });
    findings.chain(ignored_classes(case)).collect()
}

/// One finding for the configs of each broker, and one for those of all. A broker refuses any change that
/// leaves such a class in its configs, so one command deletes all.
fn ignored_classes(case: &Case<'_>) -> impl Iterator<Item = Finding> {
    let mut keys_by_broker = BTreeMap::<Option<i32>, BTreeSet<&str>>::new();
    for reported in case.reported() {
        if let TroubleKind::SecurityClassIgnored { key, is_default } = reported.kind {
            let broker = (!is_default).then_some(reported.node);
            keys_by_broker.entry(broker).or_default().insert(key);
        }
    }
    keys_by_broker.into_iter().map(|(broker, keys)| {
        let (whose, target) = match broker {
            Some(id) => (format!("broker {id}"), format!("--broker {id}")),
            None => ("all brokers".to_owned(), "--broker-defaults".to_owned()),
        };
        let names = listed(keys.iter().map(|key| name(key)));
        let title = format!("The dynamic configs of {whose} name a Java class for security in {names}.");
        let effect = "kavka cannot run it, so users may get other names or permissions than under \
            Apache Kafka.";
        let deletion = flag("delete-config", &Vec::from_iter(keys).join(","));
        Finding::new(Kind::SecurityClassIgnored, Level::Trouble, title, effect)
            .step("Replace what the class did by principal mapping rules, TLS settings or ACLs, and then delete it:")
            .command(case.command("configs", &format!("--alter {target} {deletion}")))
    })
}

/// `key_store` is `None` if the configs hold the certificate as text.
fn way_to_renew(key_store: Option<&str>) -> String {
    match key_store {
        Some(file) => format!(
            "Replace the key store {} by one with a new certificate for the same names. The node reads \
             it within seconds. If it refuses it, its log says why. For a cluster from `kavka init`, \
             `kavka init --renew` writes the new files.",
            name(file)
        ),
        None => "Put a new certificate into ssl.keystore.certificate.chain, and its key into \
                 ssl.keystore.key. If these are in the node's properties file, restart the node."
            .to_owned(),
    }
}
