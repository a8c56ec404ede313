//! Checks that any input from a peer becomes a well-formed error. `testing/fuzz/` runs the same
//! checks for longer.

mod check;
mod generate;

use arbitrary::Unstructured;
use proptest::prelude::*;

fn config() -> ProptestConfig {
    ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() }
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    // The bytes are generated at once. One by one, this would take longer than the test itself.
    (0..600_usize).prop_perturb(|length, mut random| {
        let mut bytes = vec![0; length];
        random.fill_bytes(&mut bytes);
        bytes
    })
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn any_status_becomes_an_error_that_survives_the_next_hop(bytes in bytes()) {
        if let Ok(said) = generate::said(&mut Unstructured::new(&bytes)) {
            check::status(&said);
        }
    }

    #[test]
    fn any_headers_can_be_read_and_written(bytes in bytes()) {
        if let Ok(pairs) = generate::headers(&mut Unstructured::new(&bytes)) {
            check::headers(&pairs);
        }
    }
}
