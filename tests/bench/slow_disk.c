/* A preloaded library that makes fsync and fdatasync slower, as on a cloud volume. See slow_disk.py. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* The content of the file $RAFTCTL_SLOW_DISK, which all processes share. */
static struct control {
    uint64_t delay_ns;
    uint64_t delayed_calls;
} *control;

__attribute__((constructor)) static void map_control(void) {
    const char *path = getenv("RAFTCTL_SLOW_DISK");
    int file = path ? open(path, O_RDWR) : -1;
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) control = mapped;
    close(file);
}

static int delayed(long call, int file) {
    uint64_t delay_ns = control ? __atomic_load_n(&control->delay_ns, __ATOMIC_RELAXED) : 0;
    if (delay_ns == UINT64_MAX) return 0; /* SlowDisk.skipping */
    if (delay_ns) {
        struct timespec left = {delay_ns / 1000000000, delay_ns % 1000000000};
        while (nanosleep(&left, &left) && errno == EINTR) {}
        __atomic_fetch_add(&control->delayed_calls, 1, __ATOMIC_RELAXED);
    }
    return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }
int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
