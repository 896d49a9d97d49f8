//! Compares the numbers of JSON exactly. A float cannot tell `i64::MAX` from its neighbours. Pure.

use std::cmp::Ordering;
use std::fmt;

use super::{FRACTION, INTEGER, NUMBER};

#[derive(Clone, PartialEq)]
pub(super) struct Number {
    rough: f64,
    /// The digits without zeros at their end, and the power of ten: 1.50 is `(15, -1)`. If they do not fit
    /// these types, `Err` keeps the text.
    exact: Result<(i128, i64), String>,
}

impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.exact {
            Ok((digits, power @ 0..20)) => write!(out, "{digits}{}", "0".repeat(power as usize)),
            _ => write!(out, "{:?}", self.rough),
        }
    }
}

impl Number {
    pub(super) fn new(text: &str) -> Self {
        let exact = || {
            let (digits, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
            let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
            let digits = format!("{whole}{fraction}");
            let kept = digits.trim_end_matches('0');
            if matches!(kept, "" | "-") {
                return Some((0, 0));
            }
            let shift = (digits.len() - kept.len()) as i64 - fraction.len() as i64;
            Some((kept.parse().ok()?, i64::from(power.parse::<i32>().ok()?) + shift))
        };
        Self {
            rough: text.parse().unwrap_or(f64::NAN),
            exact: exact().ok_or_else(|| text.to_owned()),
        }
    }

    /// One text for all spellings of a number.
    pub(super) fn spell(text: &str) -> String {
        Self::new(text)
            .exact
            .map_or_else(|text| text, |(digits, power)| format!("{digits}e{power}"))
    }

    /// Its type in JSON Schema, as a set of bits. `NUMBER` has both other bits, for a type that is not known.
    pub(super) fn types(&self) -> u8 {
        match self.exact {
            Ok((_, ..0)) => FRACTION,
            Ok(_) => INTEGER,
            Err(_) => NUMBER,
        }
    }

    /// What a comparison takes from the budget of work. Only a number that is kept as text costs anything.
    pub(super) fn steps(&self) -> usize {
        self.exact.as_ref().map_or_else(|text| text.len() / 64, |_| 0)
    }

    /// Both as whole numbers of one unit, if they fit. For example, 1.5 and 20 become 15 and 200.
    pub(super) fn aligned(&self, other: &Self) -> Option<(i128, i128)> {
        let own @ (_, own_power) = *self.exact.as_ref().ok()?;
        let other @ (_, other_power) = *other.exact.as_ref().ok()?;
        let unit_power = own_power.min(other_power);
        let scale = |(digits, power): (i128, i64)| {
            digits.checked_mul(10i128.checked_pow(u32::try_from(power - unit_power).ok()?)?)
        };
        Some((scale(own)?, scale(other)?))
    }

    /// Returns `None` if the floats do not tell the two apart, and the exact numbers are too long to compare.
    pub(super) fn compare(&self, other: &Self) -> Option<Ordering> {
        match self.rough.partial_cmp(&other.rough) {
            Some(Ordering::Equal) if self != other => self.aligned(other).map(|(own, other)| own.cmp(&other)),
            order => order,
        }
    }

    pub(super) fn is_multiple_of(&self, other: &Self) -> bool {
        self == other
            || self
                .aligned(other)
                .is_some_and(|(own, other)| own.checked_rem(other) == Some(0))
    }
}
