// Preloaded into a node by deployment.rs. While the file $CLOCK_SHIFT exists, the wall clock is 365
// days ahead.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    __typeof__(clock_gettime) *real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (clock == CLOCK_REALTIME && access(getenv("CLOCK_SHIFT"), F_OK) == 0)
        time->tv_sec += 365 * 86400;
    return result;
}
