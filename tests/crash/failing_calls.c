/* Makes one system call of a process fail: the n-th that changes a file below a directory. Loaded before the C library.
 *
 * CALLS_BELOW names the directory. CALLS_CONTROL is a file of three 64-bit numbers that the test maps, too: how many such
 * calls there were, which of them fails (0 = none), and its error; a negative error ends the process there instead. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <unistd.h>

static volatile long *control; /* count, the one that fails, error */
static const char *below;

/* The fork server calls it again in each fork, which has its own environment. */
__attribute__((constructor)) void read_environment(void) {
    const char *path = getenv("CALLS_CONTROL");
    below = getenv("CALLS_BELOW");
    if (path == NULL || below == NULL) return;
    int file = open(path, O_RDWR);
    if (file < 0) return;
    void *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    if (page != MAP_FAILED) control = page;
}

/* Tells whether this call is the one; errno is set then. */
static int fails(const char *path) {
    if (control == NULL || path == NULL || strncmp(path, below, strlen(below)) != 0) return 0;
    if (__sync_add_and_fetch(&control[0], 1) != control[1]) return 0;
    if (control[2] < 0) kill(getpid(), SIGKILL);
    errno = (int)control[2];
    return 1;
}

static int fails_at(int file) {
    char link[64], path[PATH_MAX];
    if (control == NULL) return 0;
    int kept = errno;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t size = readlink(link, path, sizeof path - 1);
    errno = kept;
    if (size < 0) return 0;
    path[size] = 0;
    return fails(path);
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

ssize_t write(int file, const void *data, size_t size) { return fails_at(file) ? -1 : REAL(write)(file, data, size); }
ssize_t pwrite64(int file, const void *data, size_t size, off64_t at) {
    return fails_at(file) ? -1 : REAL(pwrite64)(file, data, size, at);
}
ssize_t writev(int file, const struct iovec *parts, int count) { return fails_at(file) ? -1 : REAL(writev)(file, parts, count); }
ssize_t pwritev64(int file, const struct iovec *parts, int count, off64_t at) {
    return fails_at(file) ? -1 : REAL(pwritev64)(file, parts, count, at);
}
ssize_t pwritev64v2(int file, const struct iovec *parts, int count, off64_t at, int flags) {
    return fails_at(file) ? -1 : REAL(pwritev64v2)(file, parts, count, at, flags);
}
int fsync(int file) { return fails_at(file) ? -1 : REAL(fsync)(file); }
int fdatasync(int file) { return fails_at(file) ? -1 : REAL(fdatasync)(file); }
int ftruncate64(int file, off64_t size) { return fails_at(file) ? -1 : REAL(ftruncate64)(file, size); }
int fallocate64(int file, int mode, off64_t at, off64_t size) { return fails_at(file) ? -1 : REAL(fallocate64)(file, mode, at, size); }
int posix_fallocate64(int file, off64_t at, off64_t size) {
    return fails_at(file) ? errno : REAL(posix_fallocate64)(file, at, size);
}
int rename(const char *from, const char *to) { return fails(to) ? -1 : REAL(rename)(from, to); }
int link(const char *from, const char *to) { return fails(to) ? -1 : REAL(link)(from, to); }
int linkat(int a, const char *from, int b, const char *to, int flags) { return fails(to) ? -1 : REAL(linkat)(a, from, b, to, flags); }
int unlink(const char *path) { return fails(path) ? -1 : REAL(unlink)(path); }
int mkdir(const char *path, mode_t mode) { return fails(path) ? -1 : REAL(mkdir)(path, mode); }

#define OPEN(name)                                                              \
    int name(const char *path, int flags, ...) {                                \
        va_list more;                                                           \
        va_start(more, flags);                                                  \
        mode_t mode = va_arg(more, mode_t);                                     \
        va_end(more);                                                           \
        return fails(path) ? -1 : REAL(name)(path, flags, mode);                \
    }
OPEN(open)
OPEN(open64)
