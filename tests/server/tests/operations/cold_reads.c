// Loaded with LD_PRELOAD. While the file READS_FILE exists, each positioned read is slow and adds a byte
// to it: '1' if no other read was running when it began, and otherwise '+'. Background work is not
// counted, because its reads would overlap those of any statement.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static atomic_int running;

static int is_background(void) {
  char name[16] = "";
  prctl(PR_GET_NAME, name);
  return !strncmp(name, "tokio", 5) || !strcmp(name, "storage") || !strcmp(name, "compaction");
}

ssize_t pread64(int file, void *buffer, size_t bytes, off64_t offset) {
  int reads = open(READS_FILE, O_WRONLY | O_APPEND);
  if (reads >= 0) {
    int counted = !is_background();
    syscall(SYS_write, reads, atomic_fetch_add(&running, counted) == 0 ? "1" : "+", counted);
    close(reads);
    usleep(100000);
    atomic_fetch_sub(&running, counted);
  }
  return syscall(SYS_pread64, file, buffer, bytes, offset);
}
