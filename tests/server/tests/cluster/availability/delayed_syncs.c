// Loaded with LD_PRELOAD: delays fsync and fdatasync of the files whose path contains a given text.
// STATE_FILE holds the delay in milliseconds and that text. A change also applies to the calls that are waiting.
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 20 };

static long delay_ms(int file) {
  char link[64], part[64], path[4096] = {0};
  long delay = 0;
  FILE *state = fopen(STATE_FILE, "re");
  if (!state) return 0;
  int fields = fscanf(state, "%ld %63s", &delay, part);
  fclose(state);
  if (fields != 2) return 0;
  snprintf(link, sizeof link, "/proc/self/fd/%d", file);
  return readlink(link, path, sizeof path - 1) > 0 && strstr(path, part) ? delay : 0;
}

static int delayed(long call, int file) {
  for (long waited = 0; waited < delay_ms(file); waited += STEP_MS) usleep(STEP_MS * 1000);
  return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }

int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
