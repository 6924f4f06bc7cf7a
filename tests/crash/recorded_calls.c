/* Writes down what a process changes below a directory, and what it syncs. Loaded before the C library.
 *
 * RECORD_BELOW names the directory, RECORD_TO the file that is written; both are asked for at each call, so that a forked process
 * may have its own. Each call is one record: a head, a path, and bytes. It is written when the call has ended, so that whatever
 * follows from the call comes later in the file; a sync is written twice, since it only promises what was there when it began. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <unistd.h>

#define PARTS 1000
#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

struct head {
    long kind, inode, id, offset, size, path_size, data_size;
};

static int is_below(const char *path) {
    const char *below = getenv("RECORD_BELOW");
    return below != NULL && strncmp(path, below, strlen(below)) == 0;
}

static void note(struct head head, const char *path, const struct iovec *data, int count) {
    static int log = -1;
    int kept = errno;
    if (log < 0) log = REAL(open)(getenv("RECORD_TO"), O_WRONLY | O_APPEND | O_CLOEXEC);
    struct iovec parts[PARTS + 2] = {{&head, sizeof head}, {(void *)path, strlen(path)}};
    head.path_size = strlen(path);
    for (int n = 0; n < count; n++) {
        parts[n + 2] = data[n];
        head.data_size += data[n].iov_len;
    }
    long size = sizeof head + head.path_size + head.data_size;
    if (count > PARTS || REAL(writev)(log, parts, count + 2) != size) abort(); /* a test would trust half a record */
    errno = kept;
}

/* Finds the path of an open file; tells whether it is of interest. */
static int find(int file, char *path, struct stat *status) {
    char link[64];
    if (getenv("RECORD_BELOW") == NULL) return 0;
    int kept = errno;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t size = readlink(link, path, PATH_MAX - 1);
    path[size < 0 ? 0 : size] = 0;
    int found = is_below(path) && fstat(file, status) == 0;
    errno = kept;
    return found;
}

/* Makes a path of a name in an open directory. */
static const char *whole(int directory, const char *name, char *path) {
    struct stat status;
    if (name[0] == '/' || directory == AT_FDCWD || !find(directory, path, &status)) return name;
    size_t size = strlen(path);
    snprintf(path + size, PATH_MAX - size, "/%s", name);
    return path;
}

static void note_file(char kind, int file, long id, long offset, long size, const struct iovec *data, int count) {
    char path[PATH_MAX];
    struct stat status;
    if (!find(file, path, &status)) return;
    if (offset < 0) offset = lseek(file, 0, SEEK_CUR) - size;
    note((struct head){kind, status.st_ino, id, offset, size}, path, data, count);
}

static void note_name(char kind, const char *path, const char *target) {
    struct stat status = {0};
    if (!is_below(path) && !(target && is_below(target))) return;
    int kept = errno;
    lstat(target ? target : path, &status);
    errno = kept;
    struct iovec data = {(void *)target, target ? strlen(target) : 0};
    note((struct head){kind, status.st_ino}, path, &data, target != NULL);
}

static ssize_t written(int file, long offset, ssize_t size, const struct iovec *data, int count) {
    if (size > 0) note_file('w', file, 0, offset, size, data, count);
    return size;
}

ssize_t write(int file, const void *data, size_t size) {
    struct iovec part = {(void *)data, size};
    return written(file, -1, REAL(write)(file, data, size), &part, 1);
}
ssize_t pwrite64(int file, const void *data, size_t size, off_t at) {
    struct iovec part = {(void *)data, size};
    return written(file, at, REAL(pwrite64)(file, data, size, at), &part, 1);
}
ssize_t writev(int file, const struct iovec *parts, int count) {
    return written(file, -1, REAL(writev)(file, parts, count), parts, count);
}
ssize_t pwritev64(int file, const struct iovec *parts, int count, off_t at) {
    return written(file, at, REAL(pwritev64)(file, parts, count, at), parts, count);
}
ssize_t pwritev64v2(int file, const struct iovec *parts, int count, off_t at, int flags) {
    return written(file, at, REAL(pwritev64v2)(file, parts, count, at, flags), parts, count);
}
int ftruncate64(int file, off_t size) {
    int result = REAL(ftruncate64)(file, size);
    if (result == 0) note_file('t', file, 0, 0, size, NULL, 0);
    return result;
}
int fallocate64(int file, int mode, off_t at, off_t size) {
    int result = REAL(fallocate64)(file, mode, at, size);
    if (result == 0) note_file('a', file, mode, at, size, NULL, 0);
    return result;
}
int posix_fallocate64(int file, off_t at, off_t size) {
    int result = REAL(posix_fallocate64)(file, at, size);
    if (result == 0) note_file('a', file, 0, at, size, NULL, 0);
    return result;
}

#define SYNC(name)                                              \
    int name(int file) {                                        \
        note_file('b', file, gettid(), 0, 0, NULL, 0);          \
        int result = REAL(name)(file);                          \
        if (result == 0) note_file('e', file, gettid(), 0, 0, NULL, 0); \
        return result;                                          \
    }
SYNC(fsync)
SYNC(fdatasync)

int renameat(int a, const char *from, int b, const char *to) {
    char first[PATH_MAX], second[PATH_MAX];
    int result = REAL(renameat)(a, from, b, to);
    if (result == 0) note_name('r', whole(a, from, first), whole(b, to, second));
    return result;
}
int rename(const char *from, const char *to) {
    int result = REAL(rename)(from, to);
    if (result == 0) note_name('r', from, to);
    return result;
}
int link(const char *from, const char *to) {
    int result = REAL(link)(from, to);
    if (result == 0) note_name('l', to, NULL);
    return result;
}
int linkat(int a, const char *from, int b, const char *to, int flags) {
    char path[PATH_MAX];
    int result = REAL(linkat)(a, from, b, to, flags);
    if (result == 0) note_name('l', whole(b, to, path), NULL);
    return result;
}
int unlink(const char *path) {
    int result = REAL(unlink)(path);
    if (result == 0) note_name('u', path, NULL);
    return result;
}
int unlinkat(int directory, const char *name, int flags) {
    char path[PATH_MAX];
    int result = REAL(unlinkat)(directory, name, flags);
    if (result == 0) note_name('u', whole(directory, name, path), NULL);
    return result;
}
int rmdir(const char *path) {
    int result = REAL(rmdir)(path);
    if (result == 0) note_name('u', path, NULL);
    return result;
}
int mkdir(const char *path, mode_t mode) {
    int result = REAL(mkdir)(path, mode);
    if (result == 0) note_name('m', path, NULL);
    return result;
}

#define OPEN(name, ...)                                                               \
    int name(__VA_ARGS__ const char *path, int flags, ...) {                          \
        va_list more;                                                                 \
        va_start(more, flags);                                                        \
        mode_t mode = va_arg(more, mode_t);                                           \
        va_end(more);                                                                 \
        int file = OPENED(name);                                                      \
        if (file >= 0 && flags & (O_CREAT | O_TRUNC | (O_TMPFILE & ~O_DIRECTORY)))    \
            note_file('o', file, flags, 0, 0, NULL, 0);                               \
        return file;                                                                  \
    }
#define OPENED(name) REAL(name)(path, flags, mode)
OPEN(open)
OPEN(open64)
#undef OPENED
#define OPENED(name) REAL(name)(directory, path, flags, mode)
OPEN(openat64, int directory,)
