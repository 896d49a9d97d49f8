//! Reads OpenTelemetry's `MetricsData`, the Protocol Buffers message that clients push. Pure.
//!
//! It does not recurse, and its time and memory are linear in the payload. `None` means a malformed message.
//! The fuzz target includes this file, so it uses only the standard library.

use std::borrow::Cow;

/// The numbers of the fields, from `metrics.proto`, `resource.proto` and `common.proto`.
mod field {
    pub const RESOURCE_METRICS: u64 = 1;
    pub const RESOURCE: u64 = 1;
    pub const RESOURCE_ATTRIBUTES: u64 = 1;
    pub const SCOPE_METRICS: u64 = 2;
    pub const METRICS: u64 = 2;
    pub const NAME: u64 = 1;
    pub const GAUGE: u64 = 5;
    pub const SUM: u64 = 7;
    pub const HISTOGRAM: u64 = 9;
    pub const EXPONENTIAL_HISTOGRAM: u64 = 10;
    pub const SUMMARY: u64 = 11;
    pub const DATA_POINTS: u64 = 1;
    pub const TEMPORALITY: u64 = 2;
    pub const IS_MONOTONIC: u64 = 3;
    pub const AS_DOUBLE: u64 = 4;
    pub const AS_INT: u64 = 6;
    pub const NUMBER_ATTRIBUTES: u64 = 7;
    pub const HISTOGRAM_COUNT: u64 = 4;
    pub const HISTOGRAM_SUM: u64 = 5;
    pub const BUCKET_COUNTS: u64 = 6;
    pub const EXPLICIT_BOUNDS: u64 = 7;
    pub const HISTOGRAM_ATTRIBUTES: u64 = 9;
    pub const KEY: u64 = 1;
    pub const VALUE: u64 = 2;
    pub const STRING_VALUE: u64 = 1;
    pub const BOOL_VALUE: u64 = 2;
    pub const INT_VALUE: u64 = 3;
    pub const DOUBLE_VALUE: u64 = 4;
}

const DELTA_TEMPORALITY: u64 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A gauge, or a sum that may fall.
    Gauge,
    Counter,
    Histogram,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Number(f64),
    Histogram(Box<Buckets>),
}

#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Buckets {
    pub bounds: Vec<f64>,
    /// One for each bound and one for all above them, or none at all.
    pub counts: Vec<u64>,
    pub count: u64,
    pub sum: f64,
}

/// A value that is no text, number or truth value is empty.
pub(super) type Attribute<'a> = (&'a str, Cow<'a, str>);

#[derive(Debug)]
pub(super) struct Point<'a> {
    pub name: &'a str,
    pub kind: Kind,
    /// The value is the change since the last push.
    pub is_delta: bool,
    pub resource: &'a [Attribute<'a>],
    pub attributes: Vec<Attribute<'a>>,
    /// `None` for a summary, an exponential histogram, and a point without a value.
    pub value: Option<Value>,
}

pub(super) fn read(payload: &[u8], visit: &mut dyn FnMut(Point<'_>)) -> Option<()> {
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
}

fn read_metric(metric: &[u8], resource: &[Attribute<'_>], visit: &mut dyn FnMut(Point<'_>)) -> Option<()> {
    // One field holds the metric's data, and its number (`shape`) tells the type of the metric.
    let (mut name, mut shape, mut data) = ("", 0, &[][..]);
    each_field(metric, |number, content| {
        match (number, content) {
            (field::NAME, Content::Bytes(bytes)) => name = std::str::from_utf8(bytes).ok()?,
            (
                field::GAUGE | field::SUM | field::HISTOGRAM | field::EXPONENTIAL_HISTOGRAM | field::SUMMARY,
                Content::Bytes(bytes),
            ) => (shape, data) = (number, bytes),
            _ => {}
        }
        Some(())
    })?;
    let (mut is_delta, mut is_monotonic) = (false, false);
    each_field(data, |number, content| {
        match (number, content) {
            (field::TEMPORALITY, Content::Varint(value)) => is_delta = value == DELTA_TEMPORALITY,
            (field::IS_MONOTONIC, Content::Varint(value)) => is_monotonic = value != 0,
            _ => {}
        }
        Some(())
    })?;
    let kind = match shape {
        field::SUM if is_monotonic => Kind::Counter,
        field::HISTOGRAM => Kind::Histogram,
        _ => Kind::Gauge,
    };
    each_message(data, field::DATA_POINTS, |point| {
        let mut attributes = Vec::new();
        let value = match shape {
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
            name,
            kind,
            is_delta: is_delta && shape != field::GAUGE,
            resource,
            attributes,
            value,
        });
        Some(())
    })
}

fn read_number(point: &[u8]) -> Option<Option<f64>> {
    let mut value = None;
    each_field(point, |number, content| {
        match (number, content) {
            (field::AS_DOUBLE, Content::Fixed64(bits)) => value = Some(f64::from_bits(bits)),
            (field::AS_INT, Content::Fixed64(bits)) => value = Some(bits as i64 as f64),
            _ => {}
        }
        Some(())
    })?;
    Some(value)
}

fn read_buckets(point: &[u8]) -> Option<Buckets> {
    let (mut buckets, mut bounds) = (Buckets::default(), Vec::new());
    each_field(point, |number, content| {
        match (number, content) {
            (field::HISTOGRAM_COUNT, Content::Fixed64(count)) => buckets.count = count,
            (field::HISTOGRAM_SUM, Content::Fixed64(bits)) => buckets.sum = f64::from_bits(bits),
            (field::BUCKET_COUNTS, _) => read_repeated(content, &mut buckets.counts)?,
            (field::EXPLICIT_BOUNDS, _) => read_repeated(content, &mut bounds)?,
            _ => {}
        }
        Some(())
    })?;
    buckets.bounds = bounds.into_iter().map(f64::from_bits).collect();
    Some(buckets)
}

/// A repeated number may come packed or singly.
fn read_repeated(content: Content<'_>, numbers: &mut Vec<u64>) -> Option<()> {
    match content {
        Content::Fixed64(number) => numbers.push(number),
        Content::Bytes(mut packed) => {
            while !packed.is_empty() {
                numbers.push(take_fixed64(&mut packed)?);
            }
        }
        _ => {}
    }
    Some(())
}

fn read_attributes<'a>(message: &'a [u8], number: u64, attributes: &mut Vec<Attribute<'a>>) -> Option<()> {
    each_message(message, number, |pair| {
        let (mut key, mut value) = ("", Cow::Borrowed(""));
        each_field(pair, |number, content| {
            match (number, content) {
                (field::KEY, Content::Bytes(bytes)) => key = std::str::from_utf8(bytes).ok()?,
                (field::VALUE, Content::Bytes(bytes)) => value = read_any_value(bytes)?,
                _ => {}
            }
            Some(())
        })?;
        attributes.push((key, value));
        Some(())
    })
}

fn read_any_value(message: &[u8]) -> Option<Cow<'_, str>> {
    let mut text = Cow::Borrowed("");
    each_field(message, |number, content| {
        text = match (number, content) {
            (field::STRING_VALUE, Content::Bytes(bytes)) => Cow::Borrowed(std::str::from_utf8(bytes).ok()?),
            (field::BOOL_VALUE, Content::Varint(value)) => Cow::Owned((value != 0).to_string()),
            (field::INT_VALUE, Content::Varint(value)) => Cow::Owned((value as i64).to_string()),
            (field::DOUBLE_VALUE, Content::Fixed64(bits)) => {
                Cow::Owned(format!("{:?}", f64::from_bits(bits)))
            }
            _ => return Some(()),
        };
        Some(())
    })?;
    Some(text)
}

#[derive(Clone, Copy)]
enum Content<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32,
}

fn each_message<'a>(
    message: &'a [u8],
    wanted: u64,
    mut visit: impl FnMut(&'a [u8]) -> Option<()>,
) -> Option<()> {
    each_field(message, |number, content| match content {
        Content::Bytes(bytes) if number == wanted => visit(bytes),
        _ => Some(()),
    })
}

fn each_field<'a>(mut rest: &'a [u8], mut visit: impl FnMut(u64, Content<'a>) -> Option<()>) -> Option<()> {
    while !rest.is_empty() {
        let tag = take_varint(&mut rest)?;
        // The low three bits of a tag are the wire type. The others are the field's number, which is never 0.
        let content = match tag & 7 {
            _ if tag >> 3 == 0 => return None,
            0 => Content::Varint(take_varint(&mut rest)?),
            1 => Content::Fixed64(take_fixed64(&mut rest)?),
            2 => {
                let length = usize::try_from(take_varint(&mut rest)?).ok()?;
                Content::Bytes(take(&mut rest, length)?)
            }
            5 => take(&mut rest, 4).map(|_| Content::Fixed32)?,
            _ => return None,
        };
        visit(tag >> 3, content)?;
    }
    Some(())
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

fn take_fixed64(rest: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(take(rest, 8)?.try_into().ok()?))
}

fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *take(rest, 1)?.first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
