// Loaded with LD_PRELOAD: delays each positioned read and each sync, as a network volume does.
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int file, void *buffer, size_t bytes, off64_t offset) {
  usleep(READ_MICROSECONDS);
  return syscall(SYS_pread64, file, buffer, bytes, offset);
}

static int delayed(long call, int file) {
  usleep(SYNC_MICROSECONDS);
  return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }

int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
