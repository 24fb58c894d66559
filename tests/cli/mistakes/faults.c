/* Preloaded into a node: shifts its wall clock by CLOCK_SHIFT_S, and hangs its disk while the file DISK_HANGS exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    const char *shift = clock == CLOCK_REALTIME ? getenv("CLOCK_SHIFT_S") : NULL;
    if (result == 0 && shift) {
        time->tv_sec += atol(shift);
    }
    return result;
}

int fdatasync(int descriptor) {
    const char *marker = getenv("DISK_HANGS");
    while (marker && access(marker, F_OK) == 0) {
        usleep(20000);
    }
    return syscall(SYS_fdatasync, descriptor);
}
