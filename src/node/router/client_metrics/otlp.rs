//! Reads OpenTelemetry's `MetricsData`, the Protocol Buffers message that clients push. Pure.
//!
//! ```text
//! MetricsData > ResourceMetrics > Resource > attributes
//!                               > ScopeMetrics > Metric > Gauge, Sum or Histogram > data points
//! ```
//!
//! Nothing recurses, and time and memory are linear in the payload. The fuzz target includes this file, so it
//! uses only the standard library.

use std::borrow::Cow;

/// The numbers of the fields, from `metrics.proto`, `resource.proto` and `common.proto`. Each message
/// numbers its own fields, so the numbers repeat.
mod field {
    pub(crate) const RESOURCE_METRICS: u64 = 1;
    pub(crate) const RESOURCE: u64 = 1;
    pub(crate) const RESOURCE_ATTRIBUTES: u64 = 1;
    pub(crate) const SCOPE_METRICS: u64 = 2;
    pub(crate) const METRICS: u64 = 2;
    pub(crate) const NAME: u64 = 1;
    pub(crate) const GAUGE: u64 = 5;
    pub(crate) const SUM: u64 = 7;
    pub(crate) const HISTOGRAM: u64 = 9;
    pub(crate) const EXPONENTIAL_HISTOGRAM: u64 = 10;
    pub(crate) const SUMMARY: u64 = 11;
    pub(crate) const DATA_POINTS: u64 = 1;
    pub(crate) const TEMPORALITY: u64 = 2;
    pub(crate) const IS_MONOTONIC: u64 = 3;
    pub(crate) const AS_DOUBLE: u64 = 4;
    pub(crate) const AS_INT: u64 = 6;
    pub(crate) const NUMBER_ATTRIBUTES: u64 = 7;
    pub(crate) const HISTOGRAM_COUNT: u64 = 4;
    pub(crate) const HISTOGRAM_SUM: u64 = 5;
    pub(crate) const BUCKET_COUNTS: u64 = 6;
    pub(crate) const EXPLICIT_BOUNDS: u64 = 7;
    pub(crate) const HISTOGRAM_ATTRIBUTES: u64 = 9;
    pub const KEY: u64 = 1;
    pub(crate) const VALUE: u64 = 2;
    pub(crate) const STRING_VALUE: u64 = 1;
    pub(crate) const BOOL_VALUE: u64 = 2;
    pub(crate) const INT_VALUE: u64 = 3;
    pub(crate) const DOUBLE_VALUE: u64 = 4;
}

/// How the content of a field is encoded.
mod wire_type {
    pub(crate) const VARINT: u64 = 0;
    pub(crate) const FIXED64: u64 = 1;
    pub(crate) const LENGTH_PREFIXED: u64 = 2;
    pub(crate) const FIXED32: u64 = 5;
}

const DELTA_TEMPORALITY: u64 = 1;

/// The payload is not a valid `MetricsData`.
struct MalformedOtlp;

type OtlpResult<T> = Result<T, MalformedOtlp>;

/// The content of a field, by its wire type. No field of 32 bits is needed, so its value is not kept.
#[derive(Clone, Copy)]
enum Content<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A gauge, or a sum that may fall.
    Gauge,
    Counter,
    Histogram,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Number(f64),
    Histogram(Box<Buckets>),
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Buckets {
    pub bounds: Vec<f64>,
    /// One for each bound and one for all above them, or none at all.
    pub counts: Vec<u64>,
    pub count: u64,
    pub sum: f64,
}

/// A key, and its value as text. The text is empty unless the value is a string, a number or a boolean.
pub(super) type Attribute<'a> = (&'a str, Cow<'a, str>);

#[derive(Debug)]
pub struct Point<'a> {
    pub name: &'a str,
    pub kind: Kind,
    /// The value is the change since the last push.
    pub(crate) is_delta: bool,
    /// The attributes that the point shares with all others of its resource.
    pub resource: &'a [Attribute<'a>],
    pub attributes: Vec<Attribute<'a>>,
    /// `None` for a summary, an exponential histogram, and a point without a value.
    pub value: Option<Value>,
}

/// Calls `visit` for each data point. Stops and returns `None` where the payload is malformed.
pub fn read(payload: &[u8], visit: &mut dyn FnMut(Point<'_>)) -> Option<()> {
    each_message(payload, field::RESOURCE_METRICS, |of_resource| {
        let mut resource = Vec::new();
        each_message(of_resource, field::RESOURCE, |message| {
            read_attributes(message, field::RESOURCE_ATTRIBUTES, &mut resource)
        })?;
        each_message(of_resource, field::SCOPE_METRICS, |of_scope| {
            each_message(of_scope, field::METRICS, |metric| {
                read_metric(metric, &resource, visit)
            })
        })
    })
    .ok()
}

/// A metric whose points are still encoded.
#[derive(Default)]
struct RawMetric<'a> {
    name: &'a str,
    /// The number of the field that held `data`, such as `field::GAUGE`. It tells the type of the metric.
    data_field: u64,
    data: &'a [u8],
    is_delta: bool,
    is_monotonic: bool,
}

fn read_raw_metric(message: &[u8]) -> OtlpResult<RawMetric<'_>> {
    let mut metric = RawMetric::default();
    each_field(message, |number, content| {
        match (number, content) {
            (field::NAME, Content::Bytes(bytes)) => metric.name = utf8(bytes)?,
            (
                field::GAUGE | field::SUM | field::HISTOGRAM | field::EXPONENTIAL_HISTOGRAM | field::SUMMARY,
                Content::Bytes(bytes),
            ) => (metric.data_field, metric.data) = (number, bytes),
            _ => {}
        }
        Ok(())
    })?;
    let data = metric.data;
    each_field(data, |number, content| {
        match (number, content) {
            (field::TEMPORALITY, Content::Varint(value)) => metric.is_delta = value == DELTA_TEMPORALITY,
            (field::IS_MONOTONIC, Content::Varint(value)) => metric.is_monotonic = value != 0,
            _ => {}
        }
        Ok(())
    })?;
    Ok(metric)
}

fn read_metric(
    message: &[u8],
    resource: &[Attribute<'_>],
    visit: &mut dyn FnMut(Point<'_>),
) -> OtlpResult<()> {
    let metric = read_raw_metric(message)?;
    let kind = match metric.data_field {
        field::SUM if metric.is_monotonic => Kind::Counter,
        field::HISTOGRAM => Kind::Histogram,
        _ => Kind::Gauge,
    };
    each_message(metric.data, field::DATA_POINTS, |point| {
        let mut attributes = Vec::new();
        let value = match metric.data_field {
            field::GAUGE | field::SUM => {
                read_attributes(point, field::NUMBER_ATTRIBUTES, &mut attributes)?;
                read_number(point)?.map(Value::Number)
            }
            field::HISTOGRAM => {
                read_attributes(point, field::HISTOGRAM_ATTRIBUTES, &mut attributes)?;
                Some(Value::Histogram(Box::new(read_buckets(point)?)))
            }
            _ => None,
        };
        visit(Point {
            name: metric.name,
            kind,
            // A gauge has no temporality, so a field with that number means nothing in a gauge.
            is_delta: metric.is_delta && metric.data_field != field::GAUGE,
            resource,
            attributes,
            value,
        });
        Ok(())
    })
}

/// Returns `None` for a point that has no value.
fn read_number(point: &[u8]) -> OtlpResult<Option<f64>> {
    let mut value = None;
    each_field(point, |number, content| {
        match (number, content) {
            (field::AS_DOUBLE, Content::Fixed64(bits)) => value = Some(f64::from_bits(bits)),
            (field::AS_INT, Content::Fixed64(bits)) => value = Some(bits as i64 as f64),
            _ => {}
        }
        Ok(())
    })?;
    Ok(value)
}

fn read_buckets(point: &[u8]) -> OtlpResult<Buckets> {
    let (mut buckets, mut bounds) = (Buckets::default(), Vec::new());
    each_field(point, |number, content| {
        match (number, content) {
            (field::HISTOGRAM_COUNT, Content::Fixed64(count)) => buckets.count = count,
            (field::HISTOGRAM_SUM, Content::Fixed64(bits)) => buckets.sum = f64::from_bits(bits),
            (field::BUCKET_COUNTS, _) => read_repeated(content, &mut buckets.counts)?,
            (field::EXPLICIT_BOUNDS, _) => read_repeated(content, &mut bounds)?,
            _ => {}
        }
        Ok(())
    })?;
    buckets.bounds = bounds.into_iter().map(f64::from_bits).collect();
    Ok(buckets)
}

/// A repeated number may come packed or singly.
fn read_repeated(content: Content<'_>, numbers: &mut Vec<u64>) -> OtlpResult<()> {
    match content {
        Content::Fixed64(number) => numbers.push(number),
        Content::Bytes(mut packed) => {
            while !packed.is_empty() {
                numbers.push(take_fixed64(&mut packed)?);
            }
        }
        _ => {}
    }
    Ok(())
}

/// Appends to `attributes` the pairs in the fields with this `number`.
fn read_attributes<'a>(
    message: &'a [u8],
    number: u64,
    attributes: &mut Vec<Attribute<'a>>,
) -> OtlpResult<()> {
    each_message(message, number, |pair| {
        let (mut key, mut value) = ("", Cow::Borrowed(""));
        each_field(pair, |number, content| {
            match (number, content) {
                (field::KEY, Content::Bytes(bytes)) => key = utf8(bytes)?,
                (field::VALUE, Content::Bytes(bytes)) => value = read_any_value(bytes)?,
                _ => {}
            }
            Ok(())
        })?;
        attributes.push((key, value));
        Ok(())
    })
}

fn read_any_value(message: &[u8]) -> OtlpResult<Cow<'_, str>> {
    let mut text = Cow::Borrowed("");
    each_field(message, |number, content| {
        text = match (number, content) {
            (field::STRING_VALUE, Content::Bytes(bytes)) => Cow::Borrowed(utf8(bytes)?),
            (field::BOOL_VALUE, Content::Varint(value)) => Cow::Owned((value != 0).to_string()),
            (field::INT_VALUE, Content::Varint(value)) => Cow::Owned((value as i64).to_string()),
            (field::DOUBLE_VALUE, Content::Fixed64(bits)) => {
                Cow::Owned(format!("{:?}", f64::from_bits(bits)))
            }
            _ => return Ok(()),
        };
        Ok(())
    })?;
    Ok(text)
}

/// Visits the nested messages in the fields with the number `wanted`.
fn each_message<'a>(
    message: &'a [u8],
    wanted: u64,
    mut visit: impl FnMut(&'a [u8]) -> OtlpResult<()>,
) -> OtlpResult<()> {
    each_field(message, |number, content| match content {
        Content::Bytes(bytes) if number == wanted => visit(bytes),
        _ => Ok(()),
    })
}

fn each_field<'a>(
    mut rest: &'a [u8],
    mut visit: impl FnMut(u64, Content<'a>) -> OtlpResult<()>,
) -> OtlpResult<()> {
    while !rest.is_empty() {
        let tag = take_varint(&mut rest)?;
        // The low three bits of a tag are the wire type. The others are the field's number, which is never 0.
        let (number, encoding) = (tag >> 3, tag & 0b111);
        if number == 0 {
            return Err(MalformedOtlp);
        }
        let content = match encoding {
            wire_type::VARINT => Content::Varint(take_varint(&mut rest)?),
            wire_type::FIXED64 => Content::Fixed64(take_fixed64(&mut rest)?),
            wire_type::LENGTH_PREFIXED => {
                let length = usize::try_from(take_varint(&mut rest)?).map_err(|_| MalformedOtlp)?;
                Content::Bytes(take(&mut rest, length)?)
            }
            wire_type::FIXED32 => {
                take(&mut rest, 4)?;
                Content::Fixed32
            }
            _ => return Err(MalformedOtlp),
        };
        visit(number, content)?;
    }
    Ok(())
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> OtlpResult<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length).ok_or(MalformedOtlp)?;
    *rest = after;
    Ok(taken)
}

fn take_fixed64(rest: &mut &[u8]) -> OtlpResult<u64> {
    let bytes: [u8; 8] = take(rest, 8)?.try_into().map_err(|_| MalformedOtlp)?;
    Ok(u64::from_le_bytes(bytes))
}

fn utf8(bytes: &[u8]) -> OtlpResult<&str> {
    std::str::from_utf8(bytes).map_err(|_| MalformedOtlp)
}

/// Each byte holds seven bits, the lowest first. Its high bit says that another byte follows.
fn take_varint(rest: &mut &[u8]) -> OtlpResult<u64> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *take(rest, 1)?.first().ok_or(MalformedOtlp)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(MalformedOtlp)
}
