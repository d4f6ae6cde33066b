//! The generated sections of the benchmark page, and the commands that measure them.

pub struct Section {
    /// The name in the section's markers, and for `--only`.
    pub name: &'static str,
    /// The arguments of each `cargo xtask bench` command whose report the section shows.
    pub commands: &'static [&'static str],
}

const fn section(name: &'static str, commands: &'static [&'static str]) -> Section {
    Section { name, commands }
}

/// The sections in the order in which they run. The longest ones come last.
pub const SECTIONS: &[Section] = &[
    section("counts", &["counts"]),
    section("everyday", &["vs-postgres --scale 10 --rounds 3 --seconds 2"]),
    section(
        "point-select",
        &["vs-postgres --scale 10 --rounds 9 --seconds 3 --only select,pipeline,simple,string"],
    ),
    section("tpcc", &["tpcc"]),
    section("peers", &["cluster peers --rounds 7 --seconds 3 --kills 3"]),
    section("latency", &["cluster latency --seconds 2"]),
    section("failover", &["cluster failover"]),
    section("shards", &["cluster shards --replicated --rounds 3"]),
    section(
        "backup",
        &["backup --scale 10 --rounds 3 --seconds 8", "backup --scale 100 --rounds 3 --seconds 8"],
    ),
    section("logical", &["logical"]),
    section("everyday-100", &["vs-postgres --scale 100 --rounds 3 --seconds 2"]),
    section("cluster-load", &["vs-postgres --replicated --scale 100 --rounds 1 --only load"]),
    section("steadiness", &["steadiness"]),
];

/// The sections with these names, or all sections if `names` is empty.
pub fn choose(names: &[String]) -> Result<Vec<&'static Section>, String> {
    if names.iter().any(|name| SECTIONS.iter().all(|section| section.name != name)) {
        let known: Vec<&str> = SECTIONS.iter().map(|section| section.name).collect();
        return Err(format!("--only takes {}", known.join(", ")));
    }
    let is_chosen =
        |section: &&Section| names.is_empty() || names.iter().any(|name| name == section.name);
    Ok(SECTIONS.iter().filter(is_chosen).collect())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn every_command_of_the_benchmark_page_parses() {
        for command in SECTIONS.iter().flat_map(|section| section.commands) {
            let line = format!("bench {command} --folder data");
            if let Err(error) = crate::Benchmark::try_parse_from(line.split_whitespace()) {
                panic!("{command}: {error}");
            }
        }
    }

    #[test]
    fn page_sections_are_chosen_by_their_whole_name() {
        let names = |given: &[&str]| {
            let given: Vec<String> = given.iter().map(|name| (*name).to_owned()).collect();
            choose(&given).map(|chosen| chosen.iter().map(|one| one.name).collect::<Vec<_>>())
        };
        assert_eq!(names(&["tpcc", "everyday"]), Ok(vec!["everyday", "tpcc"]));
        assert_eq!(names(&[]).map(|all| all.len()), Ok(SECTIONS.len()));
        assert!(names(&["tpcc", "every"]).is_err_and(|message| message.contains("steadiness")));
    }
}
