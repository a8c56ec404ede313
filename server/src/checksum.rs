//! Messages on disk. Protobuf alone takes an empty file for a message, and many that are cut short.

use prost::Message;
use wardkeep_proto::stable_hash::hash;

/// The message, and then eight bytes of FNV-1a.
pub fn encode(message: &impl Message) -> Vec<u8> {
    let mut bytes = message.encode_to_vec();
    bytes.extend(hash(&bytes).to_le_bytes());
    bytes
}

/// `None` if the bytes are damaged.
pub fn decode<M: Message + Default>(bytes: &[u8]) -> Option<M> {
    let (message, checksum) = bytes.split_last_chunk()?;
    if hash(message).to_le_bytes() == *checksum { M::decode(message).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::KeptStops;

    use super::*;

    #[test]
    fn a_file_that_is_cut_or_changed_anywhere_is_damaged() {
        let stops = KeptStops { wards: vec!["mail".to_owned(), "cron".to_owned()] };
        let bytes = encode(&stops);
        assert_eq!(decode(&bytes), Some(stops));
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 1;
            assert_eq!(decode::<KeptStops>(&changed), None);
            assert_eq!(decode::<KeptStops>(&bytes[..place]), None);
            assert_eq!(decode::<KeptStops>(&vec![0; place]), None);
        }
    }

    #[test]
    fn the_format_stays_as_it_was_released() {
        let stored = b"\x25\x23\x22\x84\xe4\x9c\xf2\xcb";
        assert_eq!(decode(stored), Some(KeptStops::default()));
    }
}
