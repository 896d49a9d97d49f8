// A library for LD_PRELOAD that gives a process the latency of a network disk. See harness/slow_disk.py.
//
// kavka makes some system calls without libc, so replacing libc's functions would spare it delays that a JVM
// gets. Instead a seccomp filter turns the calls into SIGSYS, and the handler makes them.
//
// - A sync takes the delay and does nothing else, so that the real disk adds no noise.
// - A read at a position, or a sendfile, first takes the delay if a page of its range is not cached.
// - Such a read with RWF_NOWAIT fails, and starts no read-ahead, which would bring the page without a delay.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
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

// The bench and all nodes share this.
static struct {
    _Atomic uint64_t delay_us, syncs, misses;
} *shared;

static void wait_for_disk(void) {
    uint64_t delay_us = shared->delay_us;
    struct timespec left = {delay_us / 1000000, delay_us % 1000000 * 1000};
    while (delay_us && nanosleep(&left, &left) && errno == EINTR) {}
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

static long make_call(long call, const long *arguments) {
    uint64_t file = arguments[0], position = arguments[3], length = arguments[2];
    if (call == SYS_sendfile) {
        file = arguments[1];
        position = arguments[2] ? *(off_t *)arguments[2] : lseek(file, 0, SEEK_CUR);
        length = arguments[3];
    } else if (call == SYS_preadv || call == SYS_preadv2) {
        length = 0;
        for (long part = 0; part < arguments[2]; part++) length += ((struct iovec *)arguments[1])[part].iov_len;
    } else if (call != SYS_pread64) {
        shared->syncs++;
        wait_for_disk();
        return 0;
    }
    if (!is_cached(file, position, length)) {
        if (call == SYS_preadv2 && arguments[5] & RWF_NOWAIT) return -EAGAIN;
        shared->misses++;
        wait_for_disk();
    }
    long result = syscall(call, arguments[0], arguments[1], arguments[2], arguments[3], (long)PASS, arguments[5]);
    return result < 0 ? -errno : result;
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

static void require(int holds, const char *what) {
    if (holds) return;
    perror(what);
    exit(1);
}

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define RETURN_IF(value, action) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, 1), BPF_STMT(BPF_RET | BPF_K, action)
#define TRAP(call) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 4), LOAD(args[4]), RETURN_IF(PASS, SECCOMP_RET_ALLOW), \
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP)

__attribute__((constructor)) static void start(void) {
    int file = open(getenv("SLOW_DISK"), O_RDWR | O_CLOEXEC);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    require(shared != MAP_FAILED, "the slow disk cannot map its settings");
    uint64_t range[2] = {0, 0}, counts[5];
    require(!syscall(CACHESTAT, file, range, counts, 0), "the slow disk needs cachestat, of Linux 6.5");
    close(file);
    struct sigaction action = {.sa_sigaction = on_call, .sa_flags = SA_SIGINFO | SA_NODEFER};
    struct sock_filter rules[] = {
        LOAD(nr),
        TRAP(SYS_fsync), TRAP(SYS_fdatasync), TRAP(SYS_msync), TRAP(SYS_syncfs),
        TRAP(SYS_pread64), TRAP(SYS_preadv), TRAP(SYS_preadv2), TRAP(SYS_sendfile),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    require(!sigaction(SIGSYS, &action, NULL) && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) &&
                !prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter),
            "the slow disk cannot install its filter");
}
