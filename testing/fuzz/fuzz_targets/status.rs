//! Fuzzes the statuses that peers send. Inputs and checks are those of `proto/tests/proto/hostile`, without a limit
//! on time.
#![no_main]

#[path = "../../../proto/tests/proto/hostile/check.rs"]
#[allow(dead_code)]
mod check;
#[path = "../../../proto/tests/proto/hostile/generate.rs"]
#[allow(dead_code)]
mod generate;

use arbitrary::Unstructured;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(said) = generate::said(&mut Unstructured::new(bytes)) {
        check::status(&said);
    }
});
