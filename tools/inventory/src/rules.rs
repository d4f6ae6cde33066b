//! Reads `pg_hba.conf` and the `pg_ident.conf` beside it.

use std::io::{self, Read};
use std::path::Path;

use data_directory::MAPS_FILE;
use exit::{Code, Exit, from_io};
use gateway::HbaRules;
use gateway::hba::{parse, parse_maps};

const MAX_RULES_BYTES: u64 = 4 << 20;

pub fn read_limited(file: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(MAX_RULES_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_RULES_BYTES {
        return Err(io::Error::other(format!("it is larger than {} MiB", MAX_RULES_BYTES >> 20)));
    }
    // Comments can have any encoding. The parser refuses such bytes elsewhere.
    Ok(exit::text::decode_lossy(&bytes))
}

/// Describes the number and the error of an invalid line of `file`.
pub fn invalid(file: &Path) -> impl Fn((usize, String)) -> Exit {
    move |(line, error)| Exit::new(Code::Usage, format!("{}, line {line}: {error}", file.display()))
}

/// Reads the rules, and the identity maps that they name.
pub fn read(file: &Path) -> Result<HbaRules, Exit> {
    let text = read_limited(file).map_err(|error| from_io(file, "read", &error))?;
    let mut rules = HbaRules::new(parse(&text)).map_err(invalid(file))?;
    if !rules.maps().is_empty() {
        let file = file.with_file_name(MAPS_FILE);
        let text = read_limited(&file).map_err(|error| from_io(&file, "read", &error))?;
        rules.set_maps(parse_maps(&text)).map_err(invalid(&file))?;
    }
    Ok(rules)
}
