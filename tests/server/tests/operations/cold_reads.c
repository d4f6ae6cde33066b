// Loaded with LD_PRELOAD. While the file READS_FILE exists, each positioned read is slow and adds a byte
// to it: '1' if no other read was running when it began, and otherwise '+'.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdatomic.h>
#include <sys/syscall.h>
#include <unistd.h>

static atomic_int running;

ssize_t pread64(int file, void *buffer, size_t bytes, off64_t offset) {
  int reads = open(READS_FILE, O_WRONLY | O_APPEND);
  if (reads >= 0) {
    syscall(SYS_write, reads, atomic_fetch_add(&running, 1) == 0 ? "1" : "+", 1);
    close(reads);
    usleep(30000);
    atomic_fetch_sub(&running, 1);
  }
  return syscall(SYS_pread64, file, buffer, bytes, offset);
}
