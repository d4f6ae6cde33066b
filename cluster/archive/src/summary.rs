//! The contents of an archive, as shown by status, `quorate backup list` and `sys.backups`.

use std::fmt;

use protocol::Timestamp;
use serde::{Deserialize, Serialize};

use crate::archive::Archive;
use crate::key_ring::KeyRing;
use crate::manifest::{Manifest, Parent, PinKind};
use crate::time::WallTime;

/// A time range in which the database can be restored to any instant, from `from` to `to`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Window {
    pub from: WallTime,
    pub to: WallTime,
}

impl fmt::Display for Window {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} to {}", self.from, self.to)
    }
}

/// A point in time that the archive keeps restorable regardless of the retention period, such as a
/// named snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Backup {
    pub name: String,
    pub kind: PinKind,
    pub time: WallTime,
    /// The number of stored bytes that restoring this backup reads. Most of those bytes are shared
    /// with other backups.
    pub size_bytes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub encrypted: bool,
    /// The generation of the key ring, which rises with each step of a key rotation.
    pub key_generation: u32,
    /// Whether a key has been added, and the old one is not retired yet.
    pub has_two_keys: bool,
    pub earliest_restorable: Option<WallTime>,
    pub latest_restorable: Option<WallTime>,
    /// The time ranges that can be restored. There is more than one if the archive has gaps.
    pub windows: Vec<Window>,
    /// The pinned points in time, such as named snapshots, oldest first.
    pub backups: Vec<Backup>,
    pub size_bytes: u64,
    /// The end of the latest time range in which archived data was found damaged, if any.
    pub damaged_until: Option<WallTime>,
    /// Whether damage in the archive prevents a restore to the most recent points in time. This
    /// lasts until a new snapshot is complete.
    pub is_end_damaged: bool,
    /// Messages that report damaged metadata in the archive, or its repair. Metadata is any object
    /// other than the data files.
    pub damage: Vec<String>,
    pub parent: Option<Parent>,
}

/// The restorable time ranges as wall times. Their ends are rounded inwards, so that each displayed
/// time can itself be restored.
pub fn windows(manifest: &Manifest) -> Vec<Window> {
    let window = |(first, last): (Timestamp, Timestamp)| {
        let to = manifest.wall_time(last);
        // Choose the start to display for this range. If the wall clock was set back within the
        // range, the start's wall time can be later than the end's. In that case, start the
        // displayed range just after the first clock change that brings the wall time to `to` or
        // earlier.
        let changes = manifest.clock().changes().filter(|change| (first..last).contains(change));
        let mut starts = std::iter::once(first)
            .chain(changes.map(Timestamp::next))
            .map(|start| manifest.wall_time(start.plus_nanos(999).min(last)));
        Window { from: starts.find(|from| *from <= to).unwrap_or(to), to }
    };
    manifest.windows().into_iter().map(window).collect()
}

impl Summary {
    /// Summarizes the archive from its cached manifest. Does not block.
    pub fn of(archive: &Archive) -> Summary {
        let manifest = archive.manifest();
        let backups = manifest.pins().iter().map(|(name, pin)| Backup {
            name: name.clone(),
            kind: pin.kind,
            time: manifest.wall_time(pin.at),
            size_bytes: manifest
                .layers_at(pin.at)
                .iter()
                .flatten()
                .map(|layer| layer.stored_bytes())
                .sum(),
        });
        let mut backups: Vec<Backup> = backups.collect();
        backups.sort_by_key(|backup| backup.time);
        let windows = windows(&manifest);
        let repair =
            archive.recent_repair().map(|damage| format!("{damage}; it has been repaired"));
        let ring = archive.objects().key_ring().map(KeyRing::current);
        Summary {
            encrypted: ring.is_some(),
            key_generation: ring.as_ref().map_or(0, |ring| ring.number),
            has_two_keys: ring.is_some_and(|ring| ring.has_two_keys()),
            earliest_restorable: windows.iter().map(|window| window.from).min(),
            latest_restorable: windows.last().map(|window| window.to),
            windows,
            backups,
            size_bytes: manifest.layers().values().map(|layer| layer.stored_bytes()).sum(),
            damaged_until: manifest.damaged_until().map(|tau| manifest.wall_time(tau)),
            is_end_damaged: manifest.is_end_damaged(),
            damage: manifest.describe_damage().into_iter().chain(repair).collect(),
            parent: manifest.shape().parent,
        }
    }

    /// Returns one message for each gap in the archive, each report of damage, and an unfinished
    /// key rotation.
    pub fn warnings(&self) -> Vec<String> {
        let gaps = self.windows.array_windows();
        let gaps = gaps
            .map(|[one, next]| format!("the backup has a gap from {} to {}", one.to, next.from));
        let damage =
            self.damaged_until.map(|time| format!("archived data up to {time} was found damaged"));
        let rotation = self.has_two_keys.then(|| {
            "the old key still opens the archive; finish with quorate backup retire-key".to_owned()
        });
        gaps.chain(damage).chain(self.damage.iter().cloned()).chain(rotation).collect()
    }
}
