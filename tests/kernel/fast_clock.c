/* Preloaded into every process of the User-Mode Linux guest, in which reading the clock is a slow system call. Those
 * calls would be two thirds of a lab's. This library extrapolates from the TSC, and asks the kernel once a second. */
#define _GNU_SOURCE
#include <pthread.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

#define SECOND_NS 1000000000LL
#define SLOW_READING_TICKS 1000000 /* The thread was preempted, so the reading is no anchor. */

static __thread __attribute__((tls_model("initial-exec"))) struct {
    int64_t first_tick, first_ns, anchor_tick, anchor_ns, valid_ticks, realtime_offset_ns, last_ns;
    double ns_per_tick;
} own;
static pid_t cached_pid;

static int64_t kernel_ns(clockid_t clock)
{
    struct timespec now;
    syscall(SYS_clock_gettime, clock, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static int64_t monotonic_ns(void)
{
    int64_t tick = __rdtsc();
    if (tick >= own.anchor_tick && tick - own.anchor_tick < own.valid_ticks)
        return own.anchor_ns + (tick - own.anchor_tick) * own.ns_per_tick;
    int64_t now_ns = kernel_ns(CLOCK_MONOTONIC), after = __rdtsc(), realtime_ns = kernel_ns(CLOCK_REALTIME);
    int is_exact = (int64_t)__rdtsc() - tick < SLOW_READING_TICKS;
    if (is_exact || !own.first_tick)
        own.realtime_offset_ns = realtime_ns - now_ns;
    if (!is_exact)
        return now_ns;
    own.anchor_tick = tick + (after - tick) / 2;
    own.anchor_ns = now_ns;
    if (!own.first_tick) {
        own.first_tick = own.anchor_tick;
        own.first_ns = now_ns;
    } else if (now_ns > own.first_ns) {
        /* Extrapolate no further than the rate has been measured. */
        int64_t span = own.anchor_tick - own.first_tick;
        own.ns_per_tick = (double)(now_ns - own.first_ns) / span;
        own.valid_ticks = now_ns - own.first_ns < SECOND_NS ? span : SECOND_NS / own.ns_per_tick;
    }
    return now_ns;
}

int clock_gettime(clockid_t clock, struct timespec *result)
{
    if (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME)
        return syscall(SYS_clock_gettime, clock, result);
    int64_t now_ns = monotonic_ns();
    own.last_ns = now_ns = now_ns > own.last_ns ? now_ns : own.last_ns;
    if (clock == CLOCK_REALTIME)
        now_ns += own.realtime_offset_ns;
    result->tv_sec = now_ns / SECOND_NS;
    result->tv_nsec = now_ns % SECOND_NS;
    return 0;
}

/* asyncio asks for the pid whenever it looks up its event loop. */
pid_t getpid(void)
{
    return cached_pid ? cached_pid : (cached_pid = syscall(SYS_getpid));
}

static void forget_pid(void)
{
    cached_pid = 0;
}

__attribute__((constructor)) static void start(void)
{
    pthread_atfork(NULL, NULL, forget_pid);
}
