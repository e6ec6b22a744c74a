//! The inputs of an ordinary test run. They are the same on every machine, however fast it is.
//!
//! bolero cannot do this: it seeds itself from the system, and stops by the clock.

use bolero::ValueGenerator;
use bolero::generator::bolero_generator::driver::{ByteSliceDriver, Options};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use crate::MAX_RANDOM_BYTES;
use crate::damage::{Damage, Input};

const SEED: u64 = 1;
/// How many inputs are random, and how many are damaged corpus files.
const INPUTS_OF_EACH_KIND: usize = 1_000;
/// The same with `cargo xtask test --full`.
const FULL_INPUTS_OF_EACH_KIND: usize = 5_000;
/// Enough for all choices of the damage to one file.
const CHOICE_BYTES: usize = 128;

/// Calls `target` with the corpus, with random bytes, and with damaged corpus files.
pub(crate) fn run(damage: &Damage, target: impl Fn(&[u8])) {
    let try_input = |input: Input| {
        let shown = ShownOnPanic(input);
        target(&shown.0.0);
    };
    let count =
        std::env::var_os("BRAMAH_FULL_TESTS").map_or(INPUTS_OF_EACH_KIND, |_| FULL_INPUTS_OF_EACH_KIND);
    let mut random = SmallRng::seed_from_u64(SEED);
    damage.corpus().iter().for_each(|file| try_input(Input(file.clone())));
    (0..count).for_each(|_| try_input(random_bytes(&mut random)));
    (0..count).for_each(|_| try_input(damaged_file(damage, &mut random)));
}

/// Short inputs are more frequent than long ones, because more of them pass the first checks of a decoder.
fn random_bytes(random: &mut SmallRng) -> Input {
    let longest = MAX_RANDOM_BYTES >> random.random_range(0..MAX_RANDOM_BYTES.ilog2());
    let mut bytes = vec![0; random.random_range(0..=longest)];
    random.fill_bytes(&mut bytes);
    Input(bytes)
}

fn damaged_file(damage: &Damage, random: &mut SmallRng) -> Input {
    let choices: [u8; CHOICE_BYTES] = random.random();
    let mut driver = ByteSliceDriver::new(&choices, &Options::default());
    damage.generate(&mut driver).expect("a driver of bytes always chooses")
}

struct ShownOnPanic(Input);

impl Drop for ShownOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("The input that failed: {:?}", self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use super::*;

    const FILE: &[u8] = b"a valid encoding of something, long enough to be damaged in many ways";

    fn inputs() -> Vec<Vec<u8>> {
        let inputs = RefCell::new(Vec::new());
        run(&Damage::to(vec![FILE.to_vec()]), |input| inputs.borrow_mut().push(input.to_vec()));
        inputs.into_inner()
    }

    #[test]
    fn every_run_tries_the_same_inputs() {
        assert!(inputs() == inputs());
    }

    #[test]
    fn the_corpus_is_followed_by_many_different_inputs() {
        let inputs = inputs();
        assert_eq!(inputs[0], FILE);
        let (random, damaged) = inputs[1..].split_at(INPUTS_OF_EACH_KIND);
        for kind in [random, damaged] {
            assert!(BTreeSet::from_iter(kind).len() > INPUTS_OF_EACH_KIND * 3 / 4);
        }
        let recognisable = damaged.iter().filter(|input| input.starts_with(&FILE[..4])).count();
        assert!(recognisable > INPUTS_OF_EACH_KIND / 2, "{recognisable}");
    }
}
