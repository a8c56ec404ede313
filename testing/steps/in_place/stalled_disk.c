// For LD_PRELOAD: no write reaches the disk while the file that STALL_FILE names exists.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int after_stall(long call, int file) {
    const char *path = getenv("STALL_FILE");
    while (path && access(path, F_OK) == 0) {
        usleep(50000);
    }
    return (int)syscall(call, file);
}

int fsync(int file) {
    return after_stall(SYS_fsync, file);
}

int fdatasync(int file) {
    return after_stall(SYS_fdatasync, file);
}
