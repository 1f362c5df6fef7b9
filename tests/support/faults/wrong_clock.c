/* A preloaded library that shifts a process's wall clock. See wrong_clock.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static int64_t unshifted;
static volatile int64_t *ahead_seconds = &unshifted;

__attribute__((constructor)) static void map_control(void) {
    const char *path = getenv("WRONG_CLOCK");
    int file = path ? open(path, O_RDONLY) : -1;
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof unshifted, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) ahead_seconds = mapped;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (!result && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += *ahead_seconds;
    return result;
}

int gettimeofday(struct timeval *out, void *zone) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *out = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out) *out = now.tv_sec;
    return now.tv_sec;
}

/* The kernel compares a deadline with the true clock. One before the year 2001 is of the monotonic clock. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    if (!real) real = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
    if (!real) real = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    struct timespec true_deadline = *deadline;
    if (deadline->tv_sec > 1000000000 && deadline->tv_sec < INT64_MAX / 2) true_deadline.tv_sec -= *ahead_seconds;
    return real(condition, mutex, &true_deadline);
}

/* A Python that is built for glibc before 2.30 waits for its locks with this. A step moves the end of such a wait. */
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    static int (*real)(sem_t *, const struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "sem_timedwait");
    for (;;) {
        int64_t ahead = *ahead_seconds;
        struct timespec true_deadline = {deadline->tv_sec - ahead, deadline->tv_nsec};
        int result = real(semaphore, &true_deadline);
        if (!result || errno != ETIMEDOUT || ahead == *ahead_seconds) return result;
    }
}
