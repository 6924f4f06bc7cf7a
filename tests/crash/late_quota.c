/* Makes each directory named "share" behave like an NFS mount with a quota that statfs does not show. Loaded before the C library.
 *
 * Writes always succeed. If the share is above its quota, the sync of a file that has grown fails, and the new bytes are lost.
 * The quota is the size of the file "share.quota". The folder "share.synced" has a file of each inode's last synced size. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <unistd.h>

static __thread off_t used;

static int add(const char *path, const struct stat *status, int kind) {
    if (kind == FTW_F) used += status->st_size;
    return 0;
}

static off_t size_of(const char *path) {
    struct stat status;
    return stat(path, &status) ? 0 : status.st_size;
}

int statfs(const char *path, struct statfs *status) {
    int result = syscall(SYS_statfs, path, status);
    if (result == 0 && strstr(path, "/share/")) status->f_type = 0x6969;
    return result;
}

int fsync(int file) {
    char share[PATH_MAX] = "", path[PATH_MAX + 64], *end;
    struct stat status;
    sprintf(path, "/proc/self/fd/%d", file);
    if (readlink(path, share, sizeof share - 1) < 0 || !(end = strstr(share, "/share/"))) return 0;
    if (fstat(file, &status) || !S_ISREG(status.st_mode)) return 0;
    end[strlen("/share")] = 0;
    sprintf(path, "%s.quota", share);
    off_t quota = size_of(path);
    sprintf(path, "%s.synced/%lu", share, status.st_ino);
    off_t synced = status.st_nlink ? size_of(path) : 0;
    used = status.st_nlink ? 0 : status.st_size;
    if (quota && status.st_size > synced && ftw(share, add, 8) == 0 && used > quota) {
        if (ftruncate(file, synced) == 0) errno = EDQUOT;
        return -1;
    }
    if (!status.st_nlink) return 0;
    close(open(path, O_CREAT | O_WRONLY | O_CLOEXEC, 0600));
    return truncate(path, status.st_size);
}

int fdatasync(int file) { return fsync(file); }
