//! Writes the numbers that each request needs. `std::fmt` takes several times as many instructions for them.

use core::fmt::NumBuffer;
use std::{io::Write as _, net::IpAddr};

pub(crate) fn write_number(text: &mut Vec<u8>, number: u64) {
    text.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
}

/// Writes the last digits of a number, with zeros in front.
pub(crate) fn write_padded<const DIGITS: usize>(text: &mut Vec<u8>, mut number: u32) {
    let mut digits = [b'0'; DIGITS];
    for digit in digits.iter_mut().rev() {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    text.extend_from_slice(&digits);
}

pub(crate) fn write_address(text: &mut Vec<u8>, address: IpAddr) {
    match address {
        IpAddr::V4(address) => {
            for octet in address.octets() {
                write_number(text, octet.into());
                text.push(b'.');
            }
            text.pop();
        }
        IpAddr::V6(address) => _ = write!(text, "{address}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_addresses_read_as_those_of_the_standard_library() {
        for (address, number) in [("0.10.200.255", 0), ("2001:db8::1", 40_500)] {
            let mut text = Vec::new();
            write_address(&mut text, address.parse().unwrap());
            write_padded::<6>(&mut text, number);
            assert_eq!(text, format!("{address}{number:06}").as_bytes());
        }
    }
}
