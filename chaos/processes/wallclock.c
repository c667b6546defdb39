/* A wall clock that can be set per process, for LD_PRELOAD: see clocks.py.
 *
 * Adds a number of nanoseconds to every time that is read from CLOCK_REALTIME. The number is in the file named by
 * WALL_CLOCK_FILE (one int64, mapped into memory, so that a change affects running
 * processes immediately). All other clocks, and therefore all timers, are not changed. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static constexpr int64_t SECOND = 1'000'000'000;

static int (*real_gettime)(clockid_t, struct timespec *);
static const volatile int64_t *moved_ns;

[[gnu::constructor]] static void begin() {
    real_gettime = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("WALL_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0)
        return;
    void *map = mmap(nullptr, sizeof *moved_ns, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    if (map != MAP_FAILED)
        moved_ns = map;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (!real_gettime) /* another library's constructor came first */
        begin();
    int failed = real_gettime(clock, now);
    if (failed == 0 && moved_ns && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        int64_t total = now->tv_sec * SECOND + now->tv_nsec + *moved_ns;
        now->tv_sec = total / SECOND;
        now->tv_nsec = total % SECOND;
    }
    return failed;
}

int gettimeofday(struct timeval *restrict now, [[maybe_unused]] void *restrict zone) {
    struct timespec exact;
    if (clock_gettime(CLOCK_REALTIME, &exact) != 0)
        return -1;
    now->tv_sec = exact.tv_sec;
    now->tv_usec = exact.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *out) {
    struct timespec exact;
    if (clock_gettime(CLOCK_REALTIME_COARSE, &exact) != 0)
        return -1;
    if (out)
        *out = exact.tv_sec;
    return exact.tv_sec;
}

int timespec_get(struct timespec *now, int base) {
    return base == TIME_UTC && clock_gettime(CLOCK_REALTIME, now) == 0 ? base : 0;
}
