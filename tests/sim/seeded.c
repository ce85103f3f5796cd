// Preloaded into the process of a run. It makes the system's random bytes follow from the seed, and stops the system's
// clocks. tokio, openraft, rustls and hash maps read them, and have no stable way to be given others.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <time.h>

// Each thread has its own stream, so the test harness takes nothing from that of the run.
static __thread uint64_t drawn;

static uint64_t next(void) {
    const char *seed = getenv("SIM_RUN");
    uint64_t z = (seed ? strtoull(seed, NULL, 10) << 32 : 0) + ++drawn * 0x9e3779b97f4a7c15;
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9;
    z = (z ^ (z >> 27)) * 0x94d049bb133111eb;
    return z ^ (z >> 31);
}

ssize_t getrandom(void *out, size_t length, unsigned flags) {
    (void)flags;
    uint64_t word = 0;
    for (size_t at = 0; at < length; at++) {
        word = at % 8 ? word >> 8 : next();
        ((uint8_t *)out)[at] = (uint8_t)word;
    }
    return (ssize_t)length;
}

// ring asks for random bytes by the number of the system call.
long syscall(long number, ...) {
    static long (*real)(long, ...);
    long a[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) a[at] = va_arg(list, long);
    va_end(list);
    if (number == SYS_getrandom) return getrandom((void *)a[0], (size_t)a[1], 0);
    if (!real) real = (long (*)(long, ...))dlsym(RTLD_NEXT, "syscall");
    return real(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

// The time at which a run begins, as in `machine/clock.rs`.
int clock_gettime(clockid_t clock, struct timespec *out) {
    (void)clock;
    *out = (struct timespec){.tv_sec = 1800000000};
    return 0;
}
