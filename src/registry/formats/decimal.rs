//! Converts exactly between decimal texts and integers, which may be long and in two's complement. Pure.

use std::iter::repeat_n;

use super::data::{DataError, Fallible, Work, write_digits};
use super::value::Value;

/// The work grows with the square of the length. Both bounds allow 1,000 digits, as PostgreSQL does.
pub(super) const DECIMAL_BYTES_MAX: usize = 512;
const DIGITS_MAX: usize = 1240;

#[derive(Clone, Copy)]
pub(super) struct Decimal {
    precision: usize,
    scale: usize,
}

impl Decimal {
    /// A precision of zero allows any number of digits.
    pub(super) fn new(precision: i64, scale: i64) -> Option<Self> {
        Some(Self {
            precision: usize::try_from(precision)
                .ok()
                .filter(|digits| *digits > 0)
                .unwrap_or(DIGITS_MAX),
            scale: usize::try_from(scale).ok().filter(|scale| *scale <= 1000)?,
        })
    }

    /// Some serializers ignore the precision. Such a number ends with "e0", by which `read` lets it pass.
    pub(super) fn write(self, out: &mut String, bytes: &[u8]) -> Fallible {
        if bytes.len() > DECIMAL_BYTES_MAX {
            return Err(DataError::new(format!(
                "is a decimal of more than {DECIMAL_BYTES_MAX} bytes"
            )));
        }
        let is_negative = bytes.first().is_some_and(|first| *first >= 128);
        out.push_str(if is_negative { "\"-" } else { "\"" });
        let start = out.len();
        // The digits of a negative number are those of its inverted bits plus one.
        let bytes = bytes.iter().map(|byte| if is_negative { !byte } else { *byte });
        let mut short = [0; 5];
        let limbs = match bytes.len() {
            ..=16 => short.as_mut_slice(),
            length => &mut vec![0; length / 3 + 1],
        };
        let mut used = 0;
        for (factor, addend) in bytes.map(|byte| (256, byte)).chain([(1, is_negative.into())]) {
            used = multiply_add(limbs, used, 1_000_000_000, factor, addend.into());
        }
        for (index, limb) in limbs.iter().take(used).rev().enumerate() {
            write_digits(out, *limb, if index == 0 { 1 } else { 9 });
        }
        let digits = out.len() - start;
        for _ in digits..=self.scale {
            out.insert(start, '0');
        }
        if self.scale > 0 {
            out.insert(out.len() - self.scale, '.');
        }
        out.push_str(if digits > self.precision { "e0\"" } else { "\"" });
        Ok(())
    }

    /// Returns the fewest bytes that hold the number, or exactly `size`.
    pub(super) fn read(self, value: &Value, size: Option<usize>, work: &mut Work) -> Fallible<Vec<u8>> {
        let needs =
            |count, unit| DataError::needs(format_args!("a decimal with at most {count} {unit}"), value);
        let text = value.text().or(value.number()).unwrap_or("");
        let (is_negative, digits) = scaled(text, self.scale).ok_or_else(|| needs(self.scale, "places"))?;
        if digits.len() > self.precision && !text.ends_with("e0") {
            return Err(needs(
                self.precision,
                &format!("digits, {} of them after the point", self.scale),
            ));
        }
        work.spend(digits.len() * digits.len() / 64)?;
        let (mut limbs, mut used) = (vec![0; digits.len() / 2 + 2], 0);
        for digit in digits.bytes() {
            used = multiply_add(&mut limbs, used, 256, 10, (digit - b'0').into());
        }
        let sign = if is_negative && used > 0 { 255 } else { 0 };
        if sign != 0 {
            limbs.iter_mut().for_each(|limb| *limb ^= 255);
            let all = limbs.len();
            multiply_add(&mut limbs, all, 256, 1, 1);
        }
        while matches!(limbs.as_slice(), [.., next, last] if *last == sign && next >> 7 == sign >> 7) {
            limbs.pop();
        }
        let room = size.unwrap_or(DECIMAL_BYTES_MAX);
        if limbs.len() > room {
            return Err(needs(room, "bytes"));
        }
        limbs.resize(size.unwrap_or(limbs.len()), sign);
        Ok(limbs.iter().rev().map(|limb| *limb as u8).collect())
    }
}

/// The lowest limb comes first. Returns how many are in use afterwards.
#[inline]
fn multiply_add(limbs: &mut [u64], used: usize, base: u64, factor: u64, mut carry: u64) -> usize {
    for (index, limb) in limbs.iter_mut().enumerate() {
        if index >= used && carry == 0 {
            return index;
        }
        carry += *limb * factor;
        (*limb, carry) = (carry % base, carry / base);
    }
    limbs.len()
}

/// The sign and the digits of the number times ten to the `scale`, if that is whole. Zero has no digits.
fn scaled(text: &str, scale: usize) -> Option<(bool, String)> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (digits, power) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let zeros = digits.len() - digits.trim_end_matches('0').len();
    let shift = i64::from(power.parse::<i32>().ok()?) + (scale + zeros) as i64 - fraction.len() as i64;
    let mut digits = digits.trim_matches('0').to_owned();
    if !digits.is_empty() {
        let shift = usize::try_from(shift)
            .ok()
            .filter(|shift| digits.len() + shift <= DIGITS_MAX)?;
        digits.extend(repeat_n('0', shift));
    }
    Some((text.starts_with('-'), digits))
}

/// `text` is what `value` holds, if the format allows a number to be written so. 1.0 and 1e3 are whole.
pub(super) fn read_integer(text: Option<&str>, value: &Value, bits: u32, is_signed: bool) -> Fallible<i128> {
    let (min, max) = match is_signed {
        true => (-1i128 << (bits - 1), (1 << (bits - 1)) - 1),
        false => (0, (1 << bits) - 1),
    };
    let spelled = |text| {
        let (is_negative, digits) = scaled(text, 0)?;
        format!("{}0{digits}", if is_negative { "-" } else { "" })
            .parse()
            .ok()
    };
    let number = text.and_then(|text| text.parse().ok().or_else(|| spelled(text)));
    let number = number.filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| DataError::needs(format_args!("a whole number from {min} to {max}"), value))
}
