//! The keys and values of `producer-perf-test`. For one seed they are those of Kafka's tool. Pure.

use std::io::Write as _;

use regex::bytes::Regex;

#[derive(Debug)]
pub(super) enum Values {
    /// This many random capital letters.
    Letters(usize),
    /// A random one of these. The list is not empty.
    OneOf(Vec<Vec<u8>>),
    /// The record's number.
    Monotonic,
}

/// Keys are numbers below a positive bound.
#[derive(Debug, Clone, Copy)]
pub(super) enum Keys {
    None,
    InTurn(u32),
    Random(u32),
}

#[derive(Debug)]
pub(super) struct Payloads {
    values: Values,
    keys: Keys,
    random: SplittableRandom,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Payloads {
    pub(super) fn new(values: Values, keys: Keys, seed: i64) -> Self {
        Self {
            values,
            keys,
            random: SplittableRandom(seed.cast_unsigned()),
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Returns the key and the value of the next record, which has this number.
    pub(super) fn next(&mut self, number: u64) -> (Option<&[u8]>, &[u8]) {
        self.value.clear();
        let value = match &self.values {
            Values::OneOf(list) => &list[self.random.below(list.len() as u32) as usize],
            Values::Letters(count) => {
                self.value
                    .extend((0..*count).map(|_| b'A' + self.random.below(26) as u8));
                &self.value
            }
            Values::Monotonic => {
                let _ = write!(self.value, "{number}");
                &self.value
            }
        };
        let key = match self.keys {
            Keys::None => return (None, value),
            Keys::InTurn(bound) => number % u64::from(bound),
            Keys::Random(bound) => self.random.below(bound).into(),
        };
        self.key.clear();
        let _ = write!(self.key, "{key}");
        (Some(&self.key), value)
    }
}

/// Splits a file as Java's `Scanner` does, which yields nothing before a first and after a last delimiter.
pub(super) fn split(text: &str, delimiter: &Regex) -> Vec<Vec<u8>> {
    let mut parts: Vec<Vec<u8>> = delimiter.split(text.as_bytes()).map(<[u8]>::to_vec).collect();
    parts.pop_if(|last| last.is_empty());
    if parts.first().is_some_and(Vec::is_empty) {
        parts.remove(0);
    }
    parts
}

/// The numbers of `java.util.SplittableRandom`.
#[derive(Debug)]
struct SplittableRandom(u64);

impl SplittableRandom {
    fn next(&mut self) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 33)).wrapping_mul(0x62a9_d9ed_7997_05f5);
        ((mixed ^ (mixed >> 28)).wrapping_mul(0xcb24_d0a5_c88c_35b3) >> 32) as u32
    }

    fn below(&mut self, bound: u32) -> u32 {
        if bound.is_power_of_two() {
            return self.next() & (bound - 1);
        }
        loop {
            // The 31-bit numbers fall into runs of `bound` numbers. A draw from the last, incomplete run is
            // repeated, because it would favour the small remainders.
            let drawn = self.next() >> 1;
            let end_of_run = drawn - drawn % bound + bound;
            if end_of_run <= 1 << 31 {
                return drawn % bound;
            }
        }
    }
}
