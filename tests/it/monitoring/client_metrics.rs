//! What a client pushes is on the metrics page for as long as the client is there.

use kavka_protocol::messages::{
    ApiVersionsRequest, GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
    PushTelemetryRequest,
};
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_record::compression::{Compression, compress};

use crate::monitoring::metrics::{page, value};
use crate::setup::configs::{SET, alter, altered};
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;

const CLIENT_METRICS: i8 = 16;
const BYTES_MAX: usize = 1_000;

fn nested(number: u8, content: &[u8]) -> Vec<u8> {
    let length = u8::try_from(content.len()).unwrap();
    assert!(length < 0x80);
    [&[(number << 3) | 2, length][..], content].concat()
}

/// OpenTelemetry's `MetricsData` with one gauge.
fn gauge(name: &str, number: f64) -> Vec<u8> {
    let point = [&[0x21_u8][..], &number.to_le_bytes()[..]].concat();
    let metric = [nested(1, name.as_bytes()), nested(5, &nested(1, &point))].concat();
    nested(1, &nested(2, &nested(2, &metric)))
}

fn subscribe(client: &mut Client) -> GetTelemetrySubscriptionsResponse {
    client.call(0, &GetTelemetrySubscriptionsRequest::default())
}

/// Pushes as a new instance.
fn push(client: &mut Client, codec: Compression, payload: &[u8]) -> ErrorCode {
    let terms = subscribe(client);
    let mut request = PushTelemetryRequest::default();
    request.client_instance_id = terms.client_instance_id;
    request.subscription_id = terms.subscription_id;
    request.compression_type = codec.id() as i8;
    request.metrics = compress(codec, None, payload).unwrap().into();
    ErrorCode::from_code(client.call(0, &request).error_code)
}

#[test]
fn pushes_are_on_the_page_until_their_connection_closes() {
    let port = Port::free();
    let node = Node::start(&[
        ("kavka.metrics.listener", &format!("127.0.0.1:{}", port.number())),
        ("telemetry.max.bytes", &BYTES_MAX.to_string()),
    ]);
    let shown = |name: &str| value(&page(port.number()), name);
    let mut client = Client::connect(node.address());
    let unasked = subscribe(&mut client);
    assert!(unasked.requested_metrics.is_empty() && !unasked.client_instance_id.is_nil());
    assert_eq!(
        push(&mut client, Compression::None, &gauge("app.early", 1.0)),
        ErrorCode::None
    );
    assert_eq!(shown("kafka_client_app_early"), None);

    let settings = [("metrics", SET, "app."), ("match", SET, "client_id=kavka-.*")];
    assert_eq!(alter(&mut client, CLIENT_METRICS, "app", &settings), altered());
    wait_until("the subscription is known", || {
        !subscribe(&mut client).requested_metrics.is_empty()
    });
    for codec in Compression::ALL {
        assert_eq!(
            push(&mut client, codec, &gauge(&format!("app.{codec}"), 2.5)),
            ErrorCode::None
        );
        assert_eq!(shown(&format!("kafka_client_app_{codec}")), Some(2.5));
    }
    let text = page(port.number());
    assert!(
        text.contains(r#"client_id="kavka-it",client_software_name="unknown""#),
        "{text}"
    );
    assert!(
        text.contains(r#"droppedpoints_total{reason="unrequested"} 1"#),
        "{text}"
    );

    let large = gauge("app.large", 1.0).repeat(BYTES_MAX);
    assert_eq!(
        push(&mut client, Compression::None, &large),
        ErrorCode::TelemetryTooLarge
    );
    assert_eq!(
        push(&mut client, Compression::Zstd, &large),
        ErrorCode::TelemetryTooLarge
    );
    assert_eq!(shown("kafka_server_client_metrics_plugin_error_count"), Some(1.0));
    assert_eq!(shown("kavka_server_client_metrics_series"), Some(5.0));

    drop(client);
    wait_until("the client is forgotten", || {
        shown("kafka_server_client_metrics_instance_count") == Some(0.0)
    });
    assert!(!page(port.number()).contains("kafka_client_"));
}

#[test]
fn setting_stops_the_offer() {
    let keys = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry].map(ApiKey::code);
    for (settings, count) in [(&[][..], 2), (&[("kavka.client.metrics.enable", "false")][..], 0)] {
        let node = Node::start(settings);
        let versions = Client::connect(node.address()).call(2, &ApiVersionsRequest::default());
        let offered = versions.api_keys.iter().filter(|api| keys.contains(&api.api_key));
        assert_eq!(offered.count(), count);
    }
}
