// Loaded with LD_PRELOAD: reads of the file with the inode number in UNREADABLE_INODE fail with EIO.
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static ssize_t checked(long call, int file, void *buffer, size_t bytes, off64_t offset) {
  const char *inode = getenv("UNREADABLE_INODE");
  struct stat status;
  if (inode && fstat(file, &status) == 0 && S_ISREG(status.st_mode) && status.st_ino == strtoull(inode, NULL, 10)) {
    errno = EIO;
    return -1;
  }
  return syscall(call, file, buffer, bytes, offset);
}

ssize_t read(int file, void *buffer, size_t bytes) { return checked(SYS_read, file, buffer, bytes, 0); }

ssize_t pread64(int file, void *buffer, size_t bytes, off64_t offset) {
  return checked(SYS_pread64, file, buffer, bytes, offset);
}
