//! Findings about certificates that end soon, or have ended. Pure.

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, name, span};
use crate::common::node_report::TroubleKind;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let findings = case.reported().filter_map(|reported| {
        let TroubleKind::CertificateExpires {
            listener,
            expires_ms,
            file,
            key,
        } = reported.kind
        else {
            return None;
        };
        let id = reported.node;
        let subject = format!("The certificate of the listener {} of node {id}", name(listener));
        let finding = match expires_ms.saturating_sub(reported.now_ms) {
            left_ms @ 1.. => {
                let title = format!("{subject} expires in {}.", span(left_ms));
                Finding::new(
                    Kind::CertificateExpires,
                    Level::Advice,
                    title,
                    "From then on, nobody can connect there.",
                )
            }
            left_ms => {
                let effect = "Clients and nodes that check it cannot connect there.";
                Finding::new(
                    Kind::CertificateExpired,
                    Level::Trouble,
                    format!("{subject} has expired."),
                    effect,
                )
                .since(Some(left_ms.saturating_neg()))
            }
        };
        Some(match (file, key) {
            (Some(file), Some(key)) => {
                let change = format!(
                    "--alter --broker {id} {}",
                    flag("add-config", &format!("{key}={file}"))
                );
                finding
                    .step(format!(
                        "Put a new certificate into {}, and let the listener read it:",
                        name(file)
                    ))
                    .run(case.command("configs", &change))
            }
            _ => finding.step("Give the node a new certificate, as docs/security/tls.md says."),
        })
    });
    findings.collect()
}
