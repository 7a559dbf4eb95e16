/* For LD_PRELOAD: no write reaches the disk while the file named in DISK_HANGS_WHILE exists. */

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    const char *path = getenv("DISK_HANGS_WHILE");
    while (path != nullptr && access(path, F_OK) == 0) {
        usleep(5000);
    }
    return syscall(SYS_fdatasync, fd);
}
