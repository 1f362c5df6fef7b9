/* A preloaded library that makes fsync and fdatasync slower. See slow_disk.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define CONTROLS_MAX 4

typedef int (*sync_call)(int);

/* The content of each file that a line of $RAFTCTL_SANDBOX_DISKS names. Their delays add up. */
static struct control {
    uint64_t delay_ns;
    uint64_t delayed_calls;
} *controls[CONTROLS_MAX];
static int count;
static sync_call next_fsync, next_fdatasync; /* of the user's own preloaded library, or of libc */

__attribute__((constructor)) static void set_up(void) {
    if (next_fsync) return;
    next_fdatasync = (sync_call)dlsym(RTLD_NEXT, "fdatasync");
    next_fsync = (sync_call)dlsym(RTLD_NEXT, "fsync");
    const char *named = getenv("RAFTCTL_SANDBOX_DISKS");
    char *paths = named ? strdup(named) : NULL;
    for (char *rest = paths; rest && count < CONTROLS_MAX;) {
        int file = open(strsep(&rest, "\n"), O_RDWR);
        if (file < 0) continue;
        void *mapped = mmap(NULL, sizeof(struct control), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
        if (mapped != MAP_FAILED) controls[count++] = mapped;
        close(file);
    }
    free(paths);
}

static int delayed(const sync_call *next, int file) {
    set_up(); /* another library's constructor may sync before ours has run */
    for (int i = 0; i < count; i++) {
        uint64_t delay_ns = __atomic_load_n(&controls[i]->delay_ns, __ATOMIC_RELAXED);
        if (delay_ns == UINT64_MAX) return 0; /* SlowDisk.skipping */
        if (!delay_ns) continue;
        struct timespec left = {delay_ns / 1000000000, delay_ns % 1000000000};
        while (nanosleep(&left, &left) && errno == EINTR) {}
        __atomic_fetch_add(&controls[i]->delayed_calls, 1, __ATOMIC_RELAXED);
    }
    return (*next)(file);
}

int fsync(int file) { return delayed(&next_fsync, file); }
int fdatasync(int file) { return delayed(&next_fdatasync, file); }
