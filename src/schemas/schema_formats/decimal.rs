//! Converts exactly between decimal texts and integers, which may be long and in two's complement. Pure.
//!
//! A long integer is held as its digits in some large base (`limbs`), with the lowest first.

use std::iter::repeat_n;

use super::data::{DataError, Fallible, Work, write_digits};
use super::value::Value;

/// The work of a conversion grows with the square of the length, so bytes and digits are bounded. Both bounds
/// leave room for the 1,000 digits that PostgreSQL allows.
pub(super) const DECIMAL_BYTES_MAX: usize = 512;
/// This is a little more than the 1,233 digits of the largest number of `DECIMAL_BYTES_MAX` bytes.
const DIGITS_MAX: usize = 1240;
const SCALE_MAX: usize = 1000;
/// A limb in this base is nine decimal digits.
const BILLION: u64 = 1_000_000_000;

/// A type of number with `precision` digits, of which `scale` are after the point. Its bytes are those of the
/// integer that has the same digits, big-endian and in two's complement.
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
            scale: usize::try_from(scale).ok().filter(|scale| *scale <= SCALE_MAX)?,
        })
    }

    /// Writes the number as a string of JSON. Some serializers store more digits than the precision allows.
    /// Such a number gets the suffix "e0", which tells `read` to accept it all the same.
    pub(super) fn write(self, out: &mut String, bytes: &[u8]) -> Fallible {
        if bytes.len() > DECIMAL_BYTES_MAX {
            return Err(DataError::new(format!(
                "is a decimal of more than {DECIMAL_BYTES_MAX} bytes"
            )));
        }
        let is_negative = bytes.first().is_some_and(|first| *first >= 128);
        out.push_str(if is_negative { "\"-" } else { "\"" });
        let start = out.len();
        write_magnitude(out, bytes, is_negative);
        let digits = out.len() - start;
        // Zeros are put in front until there is a digit before the point.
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
        // `work` is the record's budget. `twos_complement` passes over all limbs for each digit, so the
        // charge is quadratic.
        work.spend(digits.len() * digits.len() / 64)?;
        let (mut limbs, sign) = twos_complement(&digits, is_negative);
        let room = size.unwrap_or(DECIMAL_BYTES_MAX);
        if limbs.len() > room {
            return Err(needs(room, "bytes"));
        }
        limbs.resize(size.unwrap_or(limbs.len()), sign);
        Ok(limbs.iter().rev().map(|limb| *limb as u8).collect())
    }
}

/// Writes the decimal digits of an integer in two's complement, without its sign. Zero has no digits.
fn write_magnitude(out: &mut String, bytes: &[u8], is_negative: bool) {
    // A limb holds more than three bytes. Five limbs are enough for 16 bytes, so most numbers need no heap.
    let mut short = [0; 5];
    let limbs = match bytes.len() {
        ..=16 => short.as_mut_slice(),
        length => &mut vec![0; length / 3 + 1],
    };
    // The magnitude of a negative number is its inverted bits plus one.
    let mut used = 0;
    for &byte in bytes {
        let byte = if is_negative { !byte } else { byte };
        used = multiply_add(limbs, used, BILLION, 256, byte.into());
    }
    if is_negative {
        used = multiply_add(limbs, used, BILLION, 1, 1);
    }
    for (index, limb) in limbs.iter().take(used).rev().enumerate() {
        // Only the highest limb has no leading zeros.
        write_digits(out, *limb, if index == 0 { 1 } else { 9 });
    }
}

/// Returns the fewest limbs of one byte each that hold the number, and the sign byte (0 or 255) with which
/// they can be made longer.
fn twos_complement(digits: &str, is_negative: bool) -> (Vec<u64>, u64) {
    // Two digits fit into a byte. The other two limbs are for an odd digit and for the sign.
    let (mut limbs, mut used) = (vec![0; digits.len() / 2 + 2], 0);
    for digit in digits.bytes() {
        used = multiply_add(&mut limbs, used, 256, 10, (digit - b'0').into());
    }
    let is_below_zero = is_negative && used > 0;
    if is_below_zero {
        // To negate is to invert all bits and add one.
        limbs.iter_mut().for_each(|limb| *limb ^= 255);
        let all = limbs.len();
        multiply_add(&mut limbs, all, 256, 1, 1);
    }
    let sign: u64 = if is_below_zero { 255 } else { 0 };
    // The highest byte can go if it is only the sign, and the top bit of the next one shows that sign too.
    while matches!(limbs.as_slice(), [.., next, highest] if *highest == sign && next >> 7 == sign >> 7) {
        limbs.pop();
    }
    (limbs, sign)
}

/// Multiplies the number in the first `used` limbs by `factor`, and adds `carry`. Returns how many limbs are
/// in use afterwards.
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

/// Multiplies the number by ten to the `scale`. If the result is whole, returns whether it is negative, and
/// its digits: "-1.5" with a scale of 2 gives true and "150". Zero has no digits.
fn scaled(text: &str, scale: usize) -> Option<(bool, String)> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (digits, power) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let trailing_zeros = digits.len() - digits.trim_end_matches('0').len();
    let power = i64::from(power.parse::<i32>().ok()?);
    // The result is the digits without their trailing zeros, times ten to this `shift`.
    let shift = power + (scale + trailing_zeros) as i64 - fraction.len() as i64;
    let mut digits = digits.trim_matches('0').to_owned();
    if !digits.is_empty() {
        // A negative shift would leave a fraction.
        let zeros = usize::try_from(shift).ok()?;
        if digits.len() + zeros > DIGITS_MAX {
            return None;
        }
        digits.extend(repeat_n('0', zeros));
    }
    Some((text.starts_with('-'), digits))
}

/// Reads `text` as an integer of so many `bits`. `text` is the content of `value`, or `None` if the format
/// takes no number from that kind of JSON. `value` itself only serves the error message.
pub(super) fn read_integer(text: Option<&str>, value: &Value, bits: u32, is_signed: bool) -> Fallible<i128> {
    let (min, max) = match is_signed {
        true => (-1i128 << (bits - 1), (1 << (bits - 1)) - 1),
        false => (0, (1 << bits) - 1),
    };
    // Spellings such as 1.0 and 1e3 are whole numbers too.
    let spelled = |text| {
        let (is_negative, digits) = scaled(text, 0)?;
        // The leading 0 is for zero, which has no digits.
        format!("{}0{digits}", if is_negative { "-" } else { "" })
            .parse()
            .ok()
    };
    let number = text.and_then(|text| text.parse().ok().or_else(|| spelled(text)));
    let number = number.filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| DataError::needs(format_args!("a whole number from {min} to {max}"), value))
}
