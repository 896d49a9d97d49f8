//! Findings about certificates that end soon, or have ended. Pure.

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{name, span};
use kavka_concepts::node_report::TroubleKind;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let findings = case.reported().filter_map(|reported| {
        let TroubleKind::CertificateExpires {
            listener,
            expires_ms,
            file,
        } = reported.kind
        else {
            return None;
        };
        let id = reported.node;
        let subject = format!("The certificate of the listener {} of node {id}", name(listener));
        let left_ms = expires_ms.saturating_sub(reported.now_ms);
        let finding = if left_ms > 0 {
            let title = format!("{subject} expires in {}.", span(left_ms));
            let effect = "From then on, nobody can connect there.";
            Finding::new(Kind::CertificateExpires, Level::Advice, title, effect)
        } else {
            let title = format!("{subject} has expired.");
            let effect = "Clients and nodes that check it cannot connect there.";
            let expired_ms_ago = left_ms.saturating_neg();
            Finding::new(Kind::CertificateExpired, Level::Trouble, title, effect).since(Some(expired_ms_ago))
        };
        Some(finding.step(way_to_renew(file.as_deref())))
    });
    findings.collect()
}

/// `key_store` is `None` if the configs hold the certificate as text.
fn way_to_renew(key_store: Option<&str>) -> String {
    match key_store {
        Some(file) => format!(
            "Replace the key store {} by one with a new certificate for the same names. The node reads \
             it within seconds. If it refuses it, its log says why.",
            name(file)
        ),
        None => "Put a new certificate into ssl.keystore.certificate.chain, and its key into \
                 ssl.keystore.key. If these are in the node's properties file, restart the node."
            .to_owned(),
    }
}
