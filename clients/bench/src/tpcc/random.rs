//! The random values of TPC-C: NURand, last names from syllables, strings of letters and digits.
//!
//! Clause numbers are those of the TPC-C standard, revision 5.11.

use rand::RngExt;

/// The syllables of customers' last names (TPC-C clause 4.3.2.3).
const SYLLABLES: [&str; 10] =
    ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];

const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

/// The run-time constants C of TPC-C's NURand function. The two constants for last names must
/// differ by 65 to 119, but not by 96 or 112 (clause 2.1.6.1).
pub(crate) const LAST_NAME_AT_LOAD: i32 = 157;
pub(crate) const LAST_NAME_IN_RUN: i32 = 223;
const CUSTOMER: i32 = 259;
const ITEM: i32 = 7_911;

/// TPC-C's non-uniform random function NURand(A, x, y), from clause 2.1.6.
pub(crate) fn non_uniform(
    random: &mut impl RngExt,
    spread: i32,
    range: (i32, i32),
    constant: i32,
) -> i32 {
    let (low, high) = range;
    let mixed = random.random_range(0..=spread) | random.random_range(low..=high);
    (mixed + constant) % (high - low + 1) + low
}

/// A customer number in `1..=customers`.
pub(crate) fn customer(random: &mut impl RngExt, customers: i32) -> i32 {
    non_uniform(random, 1_023, (1, customers), CUSTOMER)
}

/// An item number in `1..=items`.
pub(crate) fn item(random: &mut impl RngExt, items: i32) -> i32 {
    non_uniform(random, 8_191, (1, items), ITEM)
}

/// Picks a random last name that exists in every district, as a number for `last_name`.
pub(crate) fn last_name_number(random: &mut impl RngExt, customers: i32, constant: i32) -> i32 {
    non_uniform(random, 255, (0, customers.min(1_000) - 1), constant)
}

/// Builds the TPC-C last name for a number from 0 to 999, with one syllable for each of its three
/// digits.
pub(crate) fn last_name(number: i32) -> String {
    [number / 100 % 10, number / 10 % 10, number % 10]
        .iter()
        .map(|digit| SYLLABLES[usize::try_from(*digit).expect("a digit is not negative")])
        .collect()
}

/// A random alphanumeric string whose length is in `least..=most`.
pub(crate) fn letters(random: &mut impl RngExt, least: usize, most: usize) -> String {
    let length = random.random_range(least..=most);
    (0..length).map(|_| char::from(LETTERS[random.random_range(0..LETTERS.len())])).collect()
}

pub(crate) fn digits(random: &mut impl RngExt, length: usize) -> String {
    (0..length).map(|_| char::from(b'0' + random.random_range(0..10u8))).collect()
}

/// A random ZIP code (TPC-C clause 4.3.2.7).
pub(crate) fn zip(random: &mut impl RngExt) -> String {
    digits(random, 4) + "11111"
}

/// A random value for the column `i_data` or `s_data`. One in ten contains the text `ORIGINAL`
/// (TPC-C clause 4.3.3.1).
pub(crate) fn original(random: &mut impl RngExt) -> String {
    let mut text = letters(random, 26, 50);
    if random.random_range(0..10) == 0 {
        let start = random.random_range(0..=text.len() - 8);
        text.replace_range(start..start + 8, "ORIGINAL");
    }
    text
}

/// Formats an amount in cents as a decimal number, such as `-12.05`.
pub(crate) fn money(cents: i64) -> String {
    let sign = if cents < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", cents.abs() / 100, cents.abs() % 100)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn tpcc_last_name_is_built_from_syllables() {
        assert_eq!(last_name(0), "BARBARBAR");
        assert_eq!(last_name(371), "PRICALLYOUGHT");
        assert_eq!(last_name(999), "EINGEINGEING");
    }

    #[test]
    fn tpcc_last_name_constants_differ_as_the_standard_requires() {
        let distance = LAST_NAME_IN_RUN - LAST_NAME_AT_LOAD;
        assert!((65..=119).contains(&distance) && distance != 96 && distance != 112);
    }

    #[test]
    fn tpcc_nurand_is_skewed_and_stays_in_range() {
        let mut random = StdRng::seed_from_u64(3);
        let mut seen = vec![0u32; 3_001];
        for _ in 0..300_000 {
            let chosen = customer(&mut random, 3_000);
            assert!((1..=3_000).contains(&chosen));
            seen[usize::try_from(chosen).expect("positive")] += 1;
        }
        // A uniform distribution would draw each value about 100 times; NURand draws the hottest
        // value many times more often.
        assert!(seen[1..].iter().max() > Some(&300) && seen[1..].iter().min() < Some(&50));
        for customers in [10, 30, 999, 3_000] {
            let number = last_name_number(&mut random, customers, LAST_NAME_IN_RUN);
            assert!((0..customers.min(1_000)).contains(&number));
        }
    }

    #[test]
    fn tpcc_random_strings_have_the_specified_format() {
        let mut random = StdRng::seed_from_u64(4);
        let data: Vec<String> = (0..1_000).map(|_| original(&mut random)).collect();
        assert!(data.iter().all(|text| (26..=50).contains(&text.len())));
        let marked = data.iter().filter(|text| text.contains("ORIGINAL")).count();
        assert!((60..150).contains(&marked), "{marked}");
        assert_eq!(zip(&mut random).len(), 9);
        assert_eq!(letters(&mut random, 24, 24).len(), 24);
        assert_eq!(
            (money(-1_000), money(5), money(123_456)),
            ("-10.00".to_owned(), "0.05".to_owned(), "1234.56".to_owned())
        );
    }
}
