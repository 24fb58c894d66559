//! Generates orders from a seed.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use super::case::Size;

pub(super) const CUSTOMERS: i32 = 12_000;
/// The customers of the scenario `keys`.
const KEYS: i32 = 1_000;
const MERCHANTS: i32 = 1_000;

/// One order in [`RARE_INTERVAL`] has one of these types.
pub(super) const RARE_TYPES: [&str; 10] = [
    "placed",
    "paid",
    "packed",
    "shipped",
    "delivered",
    "returned",
    "refunded",
    "cancelled",
    "amended",
    "disputed",
];
pub(super) const RARE_INTERVAL: u32 = 20;

/// Confluent's framing: a zero, the schema's ID, and the index of the first message in its file.
pub(super) const PROTOBUF_PREFIX: [u8; 6] = [0, 0, 0, 0, 1, 0];

const LARGE_ITEMS: usize = 8;
const WORDS: [&str; 12] = [
    "Organic",
    "Waterproof",
    "Classic",
    "Compact",
    "cotton",
    "leather",
    "stainless",
    "jacket",
    "backpack",
    "kettle",
    "crème",
    "size 42",
];

/// The programs of the other languages repeat these fields.
#[derive(Serialize, Deserialize, prost::Message)]
pub(super) struct Order {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[prost(string, tag = "3")]
    at: String,
    #[prost(int32, tag = "4")]
    pub(super) customer: i32,
    #[prost(int32, tag = "5")]
    pub(super) merchant: i32,
    #[prost(int64, tag = "6")]
    pub(super) cents: i64,
    #[prost(double, tag = "7")]
    discount: f64,
    /// Unix time in microseconds.
    #[prost(int64, tag = "8")]
    pub(super) sent: i64,
    #[prost(message, repeated, tag = "9")]
    items: Vec<Item>,
}

#[derive(Serialize, Deserialize, prost::Message)]
struct Item {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    sku: String,
    #[prost(string, tag = "3")]
    title: String,
    #[prost(int32, tag = "4")]
    count: i32,
    #[prost(double, tag = "5")]
    price: f64,
    #[prost(string, repeated, tag = "6")]
    tags: Vec<String>,
}

pub(super) struct Orders {
    random: StdRng,
    size: Size,
    count: u32,
    /// In the scenario `keys`, how many consecutive orders have the same customer.
    burst: Option<u32>,
    last_customer: i32,
}

impl Orders {
    pub(super) fn new(seed: u32, size: Size, burst: Option<u32>) -> Self {
        Self { random: StdRng::seed_from_u64(seed.into()), size, count: 0, burst, last_customer: 0 }
    }

    pub(super) fn next(&mut self, sent: i64) -> Order {
        self.count += 1;
        let is_rare = self.count.is_multiple_of(RARE_INTERVAL);
        let item_count = if self.size == Size::Large { LARGE_ITEMS } else { 0 };

        Order {
            id: self.uuid(),
            kind: if is_rare { self.one_of(&RARE_TYPES) } else { "viewed" }.to_owned(),
            at: self.time(),
            customer: self.customer(),
            merchant: self.random.random_range(0..MERCHANTS),
            cents: self.random.random_range(100..100_000),
            discount: self.one_of(&[0.0, 0.0, 0.0, 0.1, 0.25]),
            sent,
            items: (0..item_count).map(|_| self.item()).collect(),
        }
    }

    /// The time until the next order, if they arrive independently of each other.
    pub(super) fn interval(&mut self, per_s: u32) -> Duration {
        let uniform = 1.0 - self.random.random::<f64>();
        Duration::from_secs_f64(uniform.ln().abs() / f64::from(per_s))
    }

    fn customer(&mut self) -> i32 {
        let Some(burst) = self.burst else { return self.random.random_range(0..CUSTOMERS) };
        if self.count.is_multiple_of(burst) {
            self.last_customer = self.random.random_range(0..KEYS);
        }
        self.last_customer
    }

    fn item(&mut self) -> Item {
        let cents = self.random.random_range(0..200) * 100 + self.one_of(&[0, 50, 95, 99]);
        Item {
            id: self.uuid(),
            sku: format!("SKU-{}", self.random.random_range(0..1_000_000)),
            title: Vec::from_iter((0..4).map(|_| self.one_of(&WORDS))).join(" "),
            count: self.random.random_range(1..9),
            price: f64::from(cents) / 100.0,
            tags: vec![self.one_of(&["new", "used"]).into(), self.one_of(&["sale", "gift"]).into()],
        }
    }

    fn uuid(&mut self) -> String {
        let hex = format!("{:032x}", self.random.random::<u128>());
        format!("{}-{}-4{}-a{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
    }

    fn time(&mut self) -> String {
        let [month, day, hour, minute, second, millisecond] =
            [1..13, 1..29, 0..24, 0..60, 0..60, 0..1000]
                .map(|range| self.random.random_range(range));
        format!("2026-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millisecond:03}Z")
    }

    fn one_of<T: Copy>(&mut self, values: &[T]) -> T {
        *values.choose(&mut self.random).expect("there are values")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(seed: u32, size: Size) -> String {
        serde_json::to_string(&Orders::new(seed, size, None).next(1_800_000_000_000_000)).unwrap()
    }

    #[test]
    fn seed_decides_the_order_and_its_size_is_as_documented() {
        assert_eq!(json(1, Size::Large), json(1, Size::Large));
        assert_ne!(json(1, Size::Large), json(2, Size::Large));

        for seed in 0..100 {
            assert!((180..220).contains(&json(seed, Size::Small).len()), "{seed}");
            assert!((1_400..1_600).contains(&json(seed, Size::Large).len()), "{seed}");
        }
    }
}
