/* A slow disk, for LD_PRELOAD: each sync of the log takes 600 ms longer. See preload.py. */

#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    usleep(600000);
    return syscall(SYS_fdatasync, file);
}
