//! Counts and ranks the words of a text with Rust's standard library. The argument and the output
//! are those that kernel.h describes.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hint::black_box;
use std::num::NonZeroU32;
use std::time::Instant;

const ROUNDS: u32 = 20;
const WORDS: usize = 30_000;

fn random_text() -> String {
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    let mut random = |bound: u8| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 40) as u8 % bound
    };
    let mut text = String::new();
    for _ in 0..WORDS {
        for _ in 0..2 + random(5) {
            text.push(char::from(b'a' + random(6)));
        }
        text.push(' ');
    }
    text
}

fn rank(text: &str) -> Vec<(String, u32)> {
    let mut counts = HashMap::new();
    for word in text.split_whitespace() {
        *counts.entry(word.to_uppercase()).or_insert(0) += 1;
    }
    let mut ranking: Vec<_> = counts.into_iter().collect();
    ranking.sort_by(|a, b| (Reverse(a.1), &a.0).cmp(&(Reverse(b.1), &b.0)));
    ranking
}

fn main() {
    let divisor = std::env::args().nth(1).map_or(NonZeroU32::MIN, |argument| {
        argument.parse().expect("the divisor must be a positive integer")
    });
    let text = random_text();
    let started = Instant::now();
    let mut checksum = 0_u64;
    for _ in 0..ROUNDS.div_ceil(divisor.get()) {
        for (word, count) in rank(black_box(&text)) {
            for value in word.bytes().map(u64::from).chain([u64::from(count)]) {
                checksum = (checksum.rotate_left(5) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            }
        }
    }
    black_box(checksum);
    println!("{:.9} {checksum:016x}", started.elapsed().as_secs_f64());
}
