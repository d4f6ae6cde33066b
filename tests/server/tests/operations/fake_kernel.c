/* Preloaded into a node: answers clock_gettime and adjtimex from a file that the test writes. See fake_kernel.rs. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/timex.h>
#include <time.h>
#include <unistd.h>

enum daemon { TIMESYNCD, CHRONY_WITHOUT_RTCSYNC, CONTAINER, OUTAGE };

static const volatile struct {
    int64_t offset_nanos;
    int64_t daemon;
} *state;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void begin(void) {
    real_clock_gettime = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int file = open(STATE_FILE, O_RDONLY | O_CLOEXEC);
    state = mmap(NULL, sizeof *state, PROT_READ, MAP_SHARED, file, 0);
    if (state == MAP_FAILED)
        abort();
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!state)
        begin();
    int result = real_clock_gettime(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        int64_t nanos = time->tv_sec * 1000000000 + time->tv_nsec + state->offset_nanos;
        *time = (struct timespec){nanos / 1000000000, nanos % 1000000000};
    }
    return result;
}

int adjtimex(struct timex *times) {
    switch (state->daemon) {
    case TIMESYNCD:
        *times = (struct timex){.status = STA_PLL | STA_NANO};
        return TIME_OK;
    case CHRONY_WITHOUT_RTCSYNC:
        *times = (struct timex){.status = STA_UNSYNC, .maxerror = 16000000, .esterror = 16000000};
        return TIME_ERROR;
    case OUTAGE:
        *times = (struct timex){.status = STA_PLL, .maxerror = 3600 * 500, .esterror = 100};
        return TIME_OK;
    default:
        errno = EPERM;
        return -1;
    }
}
