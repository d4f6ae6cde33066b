//! Chooses green's archive. An archive belongs to one cluster, so green gets its own beside blue's.

use std::os::unix::fs::MetadataExt;

use archive::{Location, WallTime};
use node_inventory::data_directory_of;

const SUFFIX: &str = "-green-";
/// The digits of a date and a time to the second.
const TIME_DIGITS: usize = 14;

/// `name` with a suffix for `now`, in place of that of an earlier deployment.
fn renamed(name: &str, now: &str) -> String {
    let is_time = |text: &str| text.len() == TIME_DIGITS && text.parse::<u64>().is_ok();
    let earlier = name.rsplit_once(SUFFIX).filter(|(_, time)| is_time(time));
    let time = String::from_iter(now.chars().filter(char::is_ascii_digit).take(TIME_DIGITS));
    format!("{}{SUFFIX}{time}", earlier.map_or(name, |(base, _)| base))
}

/// `None` if there is no place beside blue's archive: it fills a bucket or a file system, or lies in a
/// data directory.
pub fn archive_beside(blue: &Location) -> Option<Location> {
    let now = WallTime::now().to_string();
    match blue {
        Location::S3(url) => {
            let mut own = url.clone();
            own.set_path(&renamed(url.path(), &now));
            (url.path().len() > 1).then_some(Location::S3(own))
        }
        Location::Directory(path) => {
            let device = |path: &std::path::Path| path.metadata().ok().map(|one| one.dev());
            let is_usable =
                device(path)? == device(path.parent()?)? && data_directory_of(path).is_none();
            let name = renamed(path.file_name()?.to_str()?, &now);
            is_usable.then(|| Location::Directory(path.with_file_name(name)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_of_green_is_beside_that_of_blue_and_its_name_does_not_grow() {
        let first = renamed("/shop", "2027-01-05T09:07:46.123Z");
        assert_eq!(renamed(&first, "2027-02-06T10:00:00Z"), "/shop-green-20270206100000");
        let beside = |url: &str| archive_beside(&url.parse().unwrap()).map(|own| own.to_string());
        let own = beside("s3://bucket/a/b?region=r").unwrap();
        assert!(own.starts_with("s3://bucket/a/b-green-") && own.ends_with("?region=r"), "{own}");
        assert_eq!((beside("s3://bucket"), beside("/")), (None, None));
    }
}
