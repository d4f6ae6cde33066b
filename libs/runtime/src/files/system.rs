//! Implements [`Files`] and [`File`] with system calls.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use super::{File, Files};

/// The most slices that one system call takes (`IOV_MAX` of Linux).
const SLICES_MAX: usize = 1024;
/// One page of zeros.
static ZEROS: [u8; 4096] = [0; 4096];

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemFiles;

impl Files for SystemFiles {
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)?;
        self.sync_directory(&path.join(".."))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        Ok(Arc::new(SystemFile { file }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Arc::new(SystemFile { file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        fs::File::open(directory)?.sync_all()
    }

    fn available_bytes(&self, directory: &Path) -> io::Result<u64> {
        let space = rustix::fs::statvfs(directory)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }
}

struct SystemFile {
    file: fs::File,
}

impl File for SystemFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn write_vectored_at(&self, slices: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        let mut offset = offset;
        for chunk in slices.chunks(SLICES_MAX) {
            let wanted: usize = chunk.iter().map(|slice| slice.len()).sum();
            let mut written = loop {
                match rustix::io::pwritev(&self.file, chunk, offset) {
                    Ok(written) => break written,
                    Err(rustix::io::Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            };
            offset += written as u64;
            if written < wanted {
                // A short write is rare (a nearly full disk, a signal), so the rest is simply
                // written slice by slice.
                for slice in chunk {
                    if written >= slice.len() {
                        written -= slice.len();
                        continue;
                    }
                    let rest = &slice[written..];
                    written = 0;
                    self.file.write_all_at(rest, offset)?;
                    offset += rest.len() as u64;
                }
            }
        }
        Ok(())
    }

    /// Writes page by page. Linux caches a larger write as one unit (a folio). Each small write to
    /// it, and each sync, then visits all of its blocks, and `write_bytes` counts all of its bytes.
    fn write_zeros(&self, bytes: u64, offset: u64) -> io::Result<()> {
        let (page, end) = (ZEROS.len() as u64, offset + bytes);
        let mut at = offset;
        while at < end {
            let count = (page - at % page).min(end - at);
            self.file.write_all_at(&ZEROS[..count as usize], at)?;
            at += count;
        }
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn drop_cached_pages(&self) {
        // If the advice fails, only performance is affected.
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, bytes) {
            Ok(()) => Ok(()),
            // Some file systems cannot preallocate. Set only the length; a full disk is then
            // reported by a later write.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {
                if self.size()? < bytes { self.set_len(bytes) } else { Ok(()) }
            }
            Err(error) => Err(error.into()),
        }
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}
