//! Deterministic simulation of whole clusters (turmoil): the real supervisor, nodes, wards and client run
//! over a simulated network and clock, with faults that are generated from a seed. docs/explanation/testing.md says what
//! is simulated, and testing/README.md how to repeat a seed.
//!
//! Each simulated world runs in its own process, so that no state is left from another one.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs, clippy::disallowed_methods)]
#![allow(clippy::print_stdout, clippy::print_stderr, unreachable_pub)]

mod book;
mod chance;
mod check;
mod cluster;
mod hosts;
mod late;
mod mishap;
mod net;
mod seeds;
mod sum;

use seeds::{Outcome, broken_worlds, count, first_broken, seeds};
use wardkeep_node::testing::Flaw;

/// Simulates one world in this process. Environment variables say which.
#[test]
fn a_world() {
    seeds::run_here();
}

#[test]
fn whatever_happens_to_a_cluster_it_keeps_its_promises_and_heals() {
    let (seeds, workers) = (seeds(), seeds::workers());
    let all = seeds.len();
    let begun = std::time::Instant::now();
    let broken = broken_worlds(seeds, None, workers);
    println!("{all} worlds in {:.0} s", begun.elapsed().as_secs_f64());
    for Outcome { seed, broken, .. } in &broken {
        eprintln!("seed {seed}: {}", broken.as_deref().unwrap_or("?"));
        eprintln!("    WARDKEEP_SEED={seed} cargo test --workspace --test simulation -- --nocapture");
    }
    assert!(broken.is_empty(), "promises were broken in {} of {all} worlds", broken.len());
}

#[test]
fn the_same_seed_leads_to_the_same_world() {
    for seed in 1..=count("WARDKEEP_TWICE", wardkeep_kit::scaled(1, 2)) {
        let [one, other] = [(); 2].map(|()| seeds::run_in_process(seed, None));
        assert!(!one.trace.is_empty());
        let differ = one.trace.lines().zip(other.trace.lines()).find(|(a, b)| a != b);
        assert_eq!(differ, None, "seed {seed}");
        assert_eq!(one.trace.lines().count(), other.trace.lines().count(), "seed {seed}");
    }
}

/// Checks the simulation itself: it must find known bugs.
#[test]
#[ignore = "slow; `.ci/run long` runs it"]
fn known_bugs_in_nodes_are_found_within_100_seeds() {
    for flaw in [Flaw::ForgetsEpochs, Flaw::HurriesStops] {
        let found = first_broken(1..=100, flaw);
        let (seed, broken) = found.unwrap_or_else(|| panic!("{flaw:?} was not found"));
        println!("{flaw:?} was found by seed {seed}: {broken}");
    }
}
