//! Randomized tests of sorted runs, merges and the pair sorter. A stable in-memory sort gives the
//! expected results.

use std::cmp::Ordering;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use types::SqlResult;

use super::*;

type Pair = (Vec<u8>, Vec<u8>);

/// Runs `test` for the seeds below `count`, or only for the seed in the variable `SEED`.
fn for_each_seed(count: u64, test: fn(&mut StdRng)) {
    let seeds = std::env::var("SEED").map_or(0..=count - 1, |seed| {
        let seed = seed.parse().expect("a number");
        seed..=seed
    });
    for seed in seeds {
        let result = std::panic::catch_unwind(|| test(&mut StdRng::seed_from_u64(seed)));
        assert!(result.is_ok(), "replay: SEED={seed} cargo test -p spill");
    }
}

fn new_writer(block_bytes: usize) -> RunWriter {
    let file = TemporaryFile::create(&std::env::temp_dir(), FileOwner::Statement);
    RunWriter::new(file.expect("created"), block_bytes)
}

fn read_all(run: &Run, block_bytes: usize) -> SqlResult<Vec<Vec<u8>>> {
    let (mut reader, mut records) = (run.reader(block_bytes), Vec::new());
    while reader.advance()? {
        records.push(reader.record().to_vec());
    }
    assert!(!reader.advance()?, "a reader stays at its end");
    Ok(records)
}

fn random_bytes(random: &mut StdRng, longest: usize) -> Vec<u8> {
    (0..random.random_range(0..=longest)).map(|_| random.random()).collect()
}

fn sort_pairs(input: &[Pair], memory_bytes: usize) -> PairSorter {
    let mut sorter = PairSorter::new(std::env::temp_dir(), memory_bytes);
    input.iter().try_for_each(|(key, value)| sorter.push(key, value)).expect("written");
    sorter
}

fn assert_stably_sorted(mut sorted: SortedPairs, input: &[Pair]) {
    let mut expected = input.to_vec();
    expected.sort_by(|left, right| left.0.cmp(&right.0));
    for (position, (key, value)) in expected.iter().enumerate() {
        assert!(sorted.peek() == Some((&key[..], &value[..])), "pair {position} differs");
        sorted.advance().expect("read");
    }
    assert!(sorted.peek().is_none());
}

/// The run is read both whole and split in two at a record boundary.
#[test]
fn spilled_run_round_trips_with_any_block_size() {
    for_each_seed(200, |random| {
        let mut writer = new_writer(random.random_range(1..100));
        for _ in 0..3 {
            let records: Vec<Vec<u8>> =
                (0..random.random_range(0..30)).map(|_| random_bytes(random, 120)).collect();
            let mut offsets = vec![writer.offset()];
            for record in &records {
                let appended = match random.random_bool(0.5) {
                    true => writer.append(record),
                    false => writer.append_with(|buffer| buffer.extend_from_slice(record)),
                };
                appended.expect("written");
                offsets.push(writer.offset());
            }
            let (run, block_bytes) =
                (writer.end_run().expect("written"), random.random_range(1..100));
            assert_eq!(read_all(&run, block_bytes).expect("read"), records);
            let split = random.random_range(0..offsets.len());
            let (head, tail) = (run.part(0..offsets[split]), run.part(offsets[split]..u64::MAX));
            assert_eq!(read_all(&head, block_bytes).expect("read"), records[..split]);
            assert_eq!(read_all(&tail, block_bytes).expect("read"), records[split..]);
        }
    });
}

#[test]
fn truncated_spill_record_is_reported_as_corruption() {
    let mut writer = new_writer(64);
    writer.append(b"record").expect("written");
    let run = writer.end_run().expect("written");
    for end in 1..writer.offset() {
        let error = read_all(&run.part(0..end), 3).expect_err("truncated");
        assert_eq!(error.sqlstate(), "XX001");
    }
}

#[test]
fn pair_sorter_matches_stable_sort_across_merge_passes() {
    for_each_seed(60, |random| {
        // The keys are short and use only two byte values, which gives many duplicates, many keys
        // that are prefixes of others, and the empty key.
        let input: Vec<Pair> = (0..random.random_range(0..400))
            .map(|_| {
                let key = random_bytes(random, 5).iter().map(|byte| byte & 1).collect();
                (key, random_bytes(random, 40))
            })
            .collect();
        let sorter = sort_pairs(&input, random.random_range(0..300));
        let sorted = sorter.finish_with(random.random_range(2..=5), random.random_range(1..80));
        assert_stably_sorted(sorted.expect("merged"), &input);
    });
}

/// The keys consist of a few long pieces, so that many of them tie in 8 bytes, some only after
/// padding. The input is random, or ascending up to a random position.
#[test]
fn pair_sorter_orders_keys_with_long_common_prefixes() {
    for_each_seed(100, |random| {
        let pieces: [&[u8]; 5] = [&[0], &[0; 9], &[7; 8], &[7; 13], &[255, 0, 0]];
        let kinds = random.random_range(1..=pieces.len());
        let mut input: Vec<Pair> = Vec::new();
        for number in 0..random.random_range(0..900_u32) {
            let mut key = b"table".to_vec();
            for _ in 0..random.random_range(0..5) {
                key.extend_from_slice(pieces[random.random_range(0..kinds)]);
            }
            input.push((key, number.to_le_bytes().to_vec()));
        }
        let ascending = random.random_range(0..=2 * input.len()).min(input.len());
        input[..ascending].sort();
        for memory_bytes in [500, 10_000, 1 << 20] {
            assert_stably_sorted(
                sort_pairs(&input, memory_bytes).finish().expect("merged"),
                &input,
            );
        }
    });
}

#[test]
fn pair_sorter_handles_pairs_larger_than_its_memory_and_buffers() {
    let mut random = StdRng::seed_from_u64(25);
    let pair = |number: u32| {
        let length = match number % 500 {
            0 => 100_000,
            250 => 300_000,
            _ => random.random_range(0..90),
        };
        (random.random_range(0..2_000_u32).to_string().into_bytes(), vec![number as u8; length])
    };
    let input: Vec<Pair> = (0..3_000).map(pair).collect();
    for memory_bytes in [0, 1 << 10, 70 << 10, 8 << 20] {
        assert_stably_sorted(sort_pairs(&input, memory_bytes).finish().expect("merged"), &input);
    }
}

#[test]
fn merged_sorters_equal_one_stable_sort() {
    for_each_seed(50, |random| {
        let pair = |number: u32| (vec![random.random_range(0..40)], number.to_be_bytes().to_vec());
        let input: Vec<Pair> = (0..300).map(pair).collect();
        let (first, rest) = input.split_at(random.random_range(0..=input.len()));
        let (second, third) = rest.split_at(random.random_range(0..=rest.len()));
        let parts = [(first, 1 << 20), (&[][..], 500), (second, 500), (third, 1 << 20)];
        let sorted = parts.map(|(part, bytes)| sort_pairs(part, bytes).finish().expect("sorted"));
        assert_stably_sorted(SortedPairs::merge(sorted.into()).expect("merged"), &input);
    });
}

#[test]
fn external_sort_merges_adjacent_runs_within_the_fan_in_limit() {
    for (count, fan_in) in (0..70).flat_map(|count| (2..6).map(move |fan_in| (count, fan_in))) {
        let runs = (0..count).map(|number| vec![number]).collect();
        let concatenate = |group: &[Vec<u32>]| {
            assert!((2..=fan_in).contains(&group.len()));
            Ok(group.concat())
        };
        let runs = reduce_runs(runs, fan_in, concatenate).expect("merged");
        assert!(runs.len() <= fan_in && runs.concat().into_iter().eq(0..count));
    }
}

/// A cursor over a list of keys, in which `None` is a read error.
struct ListCursor {
    id: usize,
    key: u8,
    rest: std::vec::IntoIter<Option<u8>>,
}

impl Cursor for ListCursor {
    fn advance(&mut self) -> SqlResult<bool> {
        let Some(key) = self.rest.next() else { return Ok(false) };
        self.key = key.ok_or_else(truncated)?;
        Ok(true)
    }
}

fn merge_lists(lists: Vec<Vec<Option<u8>>>) -> Merge<ListCursor> {
    let cursors = lists.into_iter().enumerate();
    Merge::new(cursors.map(|(id, list)| ListCursor { id, key: 0, rest: list.into_iter() }))
}

fn by_key(left: &ListCursor, right: &ListCursor) -> Ordering {
    left.key.cmp(&right.key)
}

#[test]
fn sorted_run_merge_is_stable_and_reports_equal_keys() {
    for_each_seed(300, |random| {
        let lists: Vec<Vec<Option<u8>>> = (0..random.random_range(0..20))
            .map(|_| (0..30).filter(|_| random.random_bool(0.15)).map(Some).collect())
            .collect();
        let mut expected = Vec::new();
        for (id, list) in lists.iter().enumerate() {
            expected.extend(list.iter().flatten().map(|&key| (key, id)));
        }
        expected.sort_unstable();
        let mut merge = merge_lists(lists);
        for (position, &(key, id)) in expected.iter().enumerate() {
            let cursor = merge.advance(by_key).expect("read").expect("an item");
            assert_eq!((cursor.key, cursor.id), (key, id));
            let is_tie = expected.get(position + 1).is_some_and(|next| next.0 == key);
            assert_eq!(merge.has_tie(by_key), is_tie);
        }
        assert!(merge.advance(by_key).expect("read").is_none() && !merge.has_tie(by_key));
    });
}

#[test]
fn sorted_run_merge_does_not_continue_after_a_read_error() {
    for (failing, readable) in [(vec![None, Some(2)], 0), (vec![Some(1), None, Some(2)], 1)] {
        let mut merge = merge_lists(vec![vec![Some(5)], failing]);
        for _ in 0..readable {
            assert!(merge.advance(by_key).expect("read").is_some());
        }
        for _ in 0..3 {
            assert!(merge.advance(by_key).is_err() && merge.current().is_none());
        }
    }
}
