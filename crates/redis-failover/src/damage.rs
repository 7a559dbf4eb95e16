//! Randomly mutates valid input, to test all parsers of untrusted data.
//!
//! The inputs are the same in every run, and one that makes a parser fail is printed. `make fuzz` searches for new ones.

use fastrand::Rng;

/// Inputs of one test.
const INPUTS: u64 = 2_000;
const BYTES_MAX: usize = 8 * 1024;
const EDITS_MAX: u32 = 8;
/// Fragments that are more likely to break a parser than random bytes.
const PIECES: &[&[u8]] = &[
    b"0",
    b"-1",
    b"2147483648",
    b"9223372036854775807",
    b"18446744073709551616",
    b"1e999",
    b"\r\n",
    b"\n",
    b"\0",
    b"\"",
    b"\\",
    b"{",
    b"}",
    b"[",
    b"]",
    b",",
    b":",
    b"=",
    b"%",
    b"%zz",
    b" ",
    b"null",
    b"\xff",
    b"\xef\xbb\xbf",
    b"\xed\xa0\x80",
    b"::",
    b"*",
    b"$",
];

/// Damaged inputs, one after the other.
pub(crate) struct Damaged<'a> {
    examples: &'a [&'a [u8]],
    random: Rng,
    made: u64,
    last: Vec<u8>,
}

/// Makes inputs out of these examples.
pub(crate) fn damaged<'a>(examples: &'a [&'a [u8]]) -> Damaged<'a> {
    Damaged { examples, random: Rng::with_seed(1), made: 0, last: Vec::new() }
}

impl Damaged<'_> {
    fn damage(&mut self) -> Vec<u8> {
        let random = &mut self.random;
        let mut input = random.choice(self.examples).expect("there are examples").to_vec();
        for _ in 0..random.u32(1..=EDITS_MAX) {
            let at = random.usize(0..=input.len());
            let end = random.usize(at..=input.len().min(at + 32));
            match random.u8(0..6) {
                0 if at < input.len() => input[at] ^= 1 << random.u8(0..8),
                1 => drop(input.drain(at..end)),
                2 => {
                    let again = input[at..end].to_vec();
                    input.splice(at..at, again);
                }
                3 => input.truncate(at),
                4 => {
                    let other = random.choice(self.examples).expect("there are examples");
                    let from = random.usize(0..=other.len());
                    input.splice(at..end, other[from..].iter().copied());
                }
                _ => {
                    let piece = random.choice(PIECES).expect("there are pieces");
                    input.splice(at..end, piece.iter().copied());
                }
            }
            input.truncate(BYTES_MAX);
        }
        input
    }
}

impl Iterator for Damaged<'_> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if self.made == INPUTS {
            return None;
        }
        self.made += 1;
        self.last = self.damage();
        Some(self.last.clone())
    }
}

impl Drop for Damaged<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("input {}: {}", self.made, self.last.escape_ascii());
        }
    }
}
