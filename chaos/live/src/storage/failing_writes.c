// A preloaded library that fails `write` with EIO for the files below $FAILING_FOLDER while the file $FAILING_SWITCH
// exists. It adds a byte to that file for each failure. strace cannot select files by their folder.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_below(int fd, const char *folder) {
    char link[32];
    char path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strncmp(path, folder, strlen(folder)) == 0;
}

ssize_t write(int fd, const void *bytes, size_t length) {
    const char *folder = getenv("FAILING_FOLDER");
    const char *name = getenv("FAILING_SWITCH");
    int failures = folder && name ? open(name, O_WRONLY | O_APPEND | O_CLOEXEC) : -1;
    if (failures < 0) {
        return syscall(SYS_write, fd, bytes, length);
    }
    if (!is_below(fd, folder)) {
        close(failures);
        return syscall(SYS_write, fd, bytes, length);
    }
    syscall(SYS_write, failures, ".", 1);
    close(failures);
    errno = EIO;
    return -1;
}
