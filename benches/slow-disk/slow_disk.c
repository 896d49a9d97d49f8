// A library for LD_PRELOAD that gives a process a network disk of its own. README.md has the prices.
//
// kavka makes some system calls without libc, so replacing libc's functions would spare it delays that a JVM
// gets. Instead a seccomp filter turns the calls into SIGSYS, and the handler makes them. The signal comes
// only from these calls, so the handler may allocate and lock.
//
// - A sync waits for the writes that it would cause, and makes none, so that the real disk adds no noise.
// - A read at a position, or a sendfile, first takes the delay if a page of its range is not cached.
// - Such a read with RWF_NOWAIT fails, and starts no read-ahead, which would bring the page without a delay.
//
// Catching each append would slow a broker down, so a sync compares the file with what the last one saw. Only
// pwrite is caught, because nothing else tells how many bytes were overwritten.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <libgen.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <search.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>

#define CACHESTAT 451
// The filter passes a call with this fifth argument, which none of the calls uses on a 64-bit system.
#define PASS 0x736c6f77
#define SECOND_NS 1000000000ull
#define BLOCK_BYTES 4096
// A cloud volume counts a larger write as several.
#define WRITE_BYTES_MAX (256 * 1024)
// A sync queues so many writes at a time, so a large one slows the others down but does not stop them.
#define QUEUED_WRITES_MAX 32
#define INODES_IN_A_BLOCK 16

// The bench and all nodes share this. A `writes_a_second` of 0 means no limit.
static struct {
    _Atomic uint64_t delay_us, writes_a_second, syncs, misses, writes, written_bytes;
} *shared;

// What the last sync saw of a file or a mapping.
struct synced {
    // A file's inode and time of birth, or a mapping's address and 1.
    uint64_t key[2];
    uint64_t size, changed_ns, overwritten_bytes;
    // When the last sync that wrote something ends. A later one must not overtake it.
    uint64_t done_ns;
};

struct cost {
    uint64_t data_writes, inodes, bytes;
};

// This guards the two below.
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static void *all_synced;
// When the disk has done the writes that are queued.
static uint64_t idle_ns;

static void require(int holds, const char *what) {
    if (holds) return;
    perror(what);
    exit(1);
}

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void sleep_until(uint64_t time_ns) {
    struct timespec time = {time_ns / SECOND_NS, time_ns % SECOND_NS};
    while (now_ns() < time_ns) clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, nullptr);
}

static int compare_keys(const void *one, const void *other) {
    return memcmp(one, other, sizeof((struct synced *)0)->key);
}

static struct synced *find_synced(uint64_t first, uint64_t second) {
    struct synced wanted = {.key = {first, second}}, **found = tfind(&wanted, &all_synced, compare_keys);
    if (found) return *found;
    struct synced *added = malloc(sizeof *added);
    require(added && tsearch(memcpy(added, &wanted, sizeof wanted), &all_synced, compare_keys), "the slow disk");
    return added;
}

static struct synced *find_file(const struct statx *status) {
    return find_synced(status->stx_ino, status->stx_btime.tv_sec * SECOND_NS + status->stx_btime.tv_nsec);
}

static uint64_t bytes_of_blocks(uint64_t from, uint64_t to) {
    return from < to ? roundup(to, BLOCK_BYTES) - from / BLOCK_BYTES * BLOCK_BYTES : 0;
}

static struct cost cost_of(uint64_t bytes, int has_grown) {
    return (struct cost){howmany(bytes, WRITE_BYTES_MAX), has_grown, bytes};
}

// The file is clean afterwards.
static struct cost take_changes(struct synced *synced, const struct statx *status) {
    uint64_t changed_ns = status->stx_ctime.tv_sec * SECOND_NS + status->stx_ctime.tv_nsec;
    uint64_t bytes = bytes_of_blocks(synced->size, status->stx_size) + synced->overwritten_bytes;
    // An index may have its full size from the start, but is then mostly a hole.
    bytes = MIN(bytes, status->stx_blocks * 512);
    // Any other change, such as a truncation or a new name in a folder, takes one block.
    if (!bytes && (changed_ns != synced->changed_ns || status->stx_size != synced->size)) bytes = BLOCK_BYTES;
    struct cost cost = cost_of(bytes, status->stx_size > synced->size);
    synced->size = status->stx_size;
    synced->changed_ns = changed_ns;
    synced->overwritten_bytes = 0;
    return cost;
}

// Returns when the disk will have done these writes, or 0 if there is no limit.
static uint64_t queue_writes(uint64_t writes) {
    uint64_t rate = shared->writes_a_second, now = now_ns();
    return rate ? idle_ns = MAX(idle_ns, now) + writes * SECOND_NS / rate : 0;
}

// This is called with the lock, and releases it.
static void pay(struct synced *synced, uint64_t began_ns, uint64_t writes, uint64_t bytes) {
    shared->writes += writes;
    shared->written_bytes += bytes;
    while (writes) {
        uint64_t queued = MIN(writes, QUEUED_WRITES_MAX), written_ns = queue_writes(queued);
        synced->done_ns = MAX(synced->done_ns, MAX(written_ns, began_ns + shared->delay_us * 1000));
        if (!(writes -= queued)) break;
        pthread_mutex_unlock(&lock);
        sleep_until(written_ns);
        pthread_mutex_lock(&lock);
    }
    uint64_t done_ns = synced->done_ns;
    pthread_mutex_unlock(&lock);
    sleep_until(done_ns);
}

static long sync_file(int file) {
    struct statx status;
    pthread_mutex_lock(&lock);
    if (statx(file, "", AT_EMPTY_PATH, STATX_BASIC_STATS | STATX_BTIME, &status)) {
        pthread_mutex_unlock(&lock);
        return -errno;
    }
    struct synced *synced = find_file(&status);
    struct cost cost = take_changes(synced, &status);
    pay(synced, now_ns(), cost.data_writes + cost.inodes, cost.bytes);
    return 0;
}

// The brokers map only indexes. These are filled from the front, and have zeros behind their last entry.
static long sync_mapping(const uint64_t *words, uint64_t length) {
    pthread_mutex_lock(&lock);
    struct synced *synced = find_synced((uintptr_t)words, 1);
    uint64_t count = length / sizeof *words, used = synced->size / sizeof *words;
    // Another file may have got this address.
    if (used > count || (used && !words[used - 1])) used = synced->size = 0;
    while (used < count && words[used]) used++;
    struct cost cost = cost_of(bytes_of_blocks(synced->size, used * sizeof *words), 0);
    synced->size = used * sizeof *words;
    pay(synced, now_ns(), cost.data_writes, cost.bytes);
    return 0;
}

static thread_local struct cost cost_of_walk;

static int has_dirty_pages(const char *path) {
    uint64_t range[2] = {0, 0}, counts[5];
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0) return 0;
    int is_dirty = syscall(CACHESTAT, file, range, counts, 0) || counts[1];
    close(file);
    return is_dirty;
}

static int add_to_walk(const char *path, const struct stat *unused, int type, struct FTW *place) {
    (void)unused, (void)place;
    struct statx status;
    pthread_mutex_lock(&lock);
    int is_gone = statx(AT_FDCWD, path, 0, STATX_BASIC_STATS | STATX_BTIME, &status);
    struct cost cost = is_gone ? cost_of(0, 0) : take_changes(find_file(&status), &status);
    pthread_mutex_unlock(&lock);
    // The kernel may have written the file back by itself.
    if (!cost.bytes || (type == FTW_F && !has_dirty_pages(path))) return 0;
    cost_of_walk.data_writes += cost.data_writes;
    cost_of_walk.inodes += cost.inodes;
    cost_of_walk.bytes += cost.bytes;
    return 0;
}

// The nodes share the real file system, so a node's own is taken to be the folder that is or holds `file`.
static long sync_file_system(int file) {
    static struct synced file_system;
    uint64_t began_ns = now_ns();
    char link[64], path[PATH_MAX] = "";
    struct stat status;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (fstat(file, &status) || readlink(link, path, sizeof path - 1) < 0) return -errno;
    cost_of_walk = cost_of(0, 0);
    nftw(S_ISDIR(status.st_mode) ? path : dirname(path), add_to_walk, 8, FTW_PHYS);
    uint64_t writes = cost_of_walk.data_writes + howmany(cost_of_walk.inodes, INODES_IN_A_BLOCK);
    pthread_mutex_lock(&lock);
    pay(&file_system, began_ns, MAX(writes, 1), cost_of_walk.bytes);
    return 0;
}

static long make_real_call(long call, const long *arguments) {
    long result = syscall(call, arguments[0], arguments[1], arguments[2], arguments[3], (long)PASS, arguments[5]);
    return result < 0 ? -errno : result;
}

static long write_at(const long *arguments) {
    long written = make_real_call(SYS_pwrite64, arguments);
    struct statx status;
    if (written <= 0 || statx(arguments[0], "", AT_EMPTY_PATH, STATX_INO | STATX_BTIME, &status)) return written;
    pthread_mutex_lock(&lock);
    struct synced *synced = find_file(&status);
    uint64_t position = arguments[3], bytes = bytes_of_blocks(position, MIN(position + written, synced->size));
    synced->overwritten_bytes = MIN(synced->overwritten_bytes + bytes, bytes_of_blocks(0, synced->size));
    pthread_mutex_unlock(&lock);
    return written;
}

static int is_cached(int file, uint64_t position, uint64_t length) {
    uint64_t page = getpagesize(), range[2] = {position, length}, counts[5];
    if (!shared->delay_us || !length || syscall(CACHESTAT, file, range, counts, 0)) return 1;
    if (counts[0] > (position + length - 1) / page - position / page) return 1;
    // Pages beyond the end of the file are not missed.
    struct stat status;
    if (fstat(file, &status) || position >= (uint64_t)status.st_size) return 1;
    uint64_t left = status.st_size - position;
    return left < length && is_cached(file, position, left);
}

static long read_at(long call, const long *arguments) {
    uint64_t file = arguments[0], position = arguments[3], length = arguments[2];
    if (call == SYS_sendfile) {
        file = arguments[1];
        position = arguments[2] ? *(off_t *)arguments[2] : lseek(file, 0, SEEK_CUR);
        length = arguments[3];
    } else if (call == SYS_preadv || call == SYS_preadv2) {
        length = 0;
        for (long part = 0; part < arguments[2]; part++) length += ((struct iovec *)arguments[1])[part].iov_len;
    }
    if (!is_cached(file, position, length)) {
        if (call == SYS_preadv2 && arguments[5] & RWF_NOWAIT) return -EAGAIN;
        shared->misses++;
        sleep_until(now_ns() + shared->delay_us * 1000);
    }
    return make_real_call(call, arguments);
}

static long make_call(long call, const long *arguments) {
    if (call == SYS_pwrite64) return write_at(arguments);
    if (call != SYS_fsync && call != SYS_fdatasync && call != SYS_msync && call != SYS_syncfs) {
        return read_at(call, arguments);
    }
    shared->syncs++;
    if (call == SYS_msync) return sync_mapping((const uint64_t *)arguments[0], arguments[1]);
    return call == SYS_syncfs ? sync_file_system(arguments[0]) : sync_file(arguments[0]);
}

static void on_call(int number, siginfo_t *info, void *context) {
    (void)number;
    int errno_before = errno;
#ifdef __x86_64__
    greg_t *saved = ((ucontext_t *)context)->uc_mcontext.gregs;
    long arguments[] = {saved[REG_RDI], saved[REG_RSI], saved[REG_RDX], saved[REG_R10], saved[REG_R8], saved[REG_R9]};
    saved[REG_RAX] = make_call(info->si_syscall, arguments);
#else
    long *saved = (long *)((ucontext_t *)context)->uc_mcontext.regs;
    saved[0] = make_call(info->si_syscall, saved);
#endif
    errno = errno_before;
}

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define RETURN_IF(value, action) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, 1), BPF_STMT(BPF_RET | BPF_K, action)
#define TRAP(call) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 4), LOAD(args[4]), RETURN_IF(PASS, SECCOMP_RET_ALLOW), \
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP)

[[gnu::constructor]] static void start(void) {
    int file = open(getenv("SLOW_DISK"), O_RDWR | O_CLOEXEC);
    shared = mmap(nullptr, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    require(shared != MAP_FAILED, "the slow disk cannot map its settings");
    uint64_t range[2] = {0, 0}, counts[5];
    require(!syscall(CACHESTAT, file, range, counts, 0), "the slow disk needs cachestat, of Linux 6.5");
    close(file);
    struct sigaction action = {.sa_sigaction = on_call, .sa_flags = SA_SIGINFO | SA_NODEFER};
    struct sock_filter rules[] = {
        LOAD(nr),
        TRAP(SYS_fsync), TRAP(SYS_fdatasync), TRAP(SYS_msync), TRAP(SYS_syncfs), TRAP(SYS_pwrite64),
        TRAP(SYS_pread64), TRAP(SYS_preadv), TRAP(SYS_preadv2), TRAP(SYS_sendfile),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    require(!sigaction(SIGSYS, &action, nullptr) && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) &&
                !prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter),
            "the slow disk cannot install its filter");
}
