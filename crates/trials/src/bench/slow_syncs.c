/* slow_syncs MICROSECONDS PROGRAM [ARGUMENT]...: runs the program in this process, and delays each of its syncs.
 *
 * A preloaded library would miss the system calls of Go, and strace also slows the threads that never sync. */
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

/* How many syncs can wait at the same time. */
enum { THREADS = 8 };

static int listener;
static useconds_t delay;

static _Noreturn void fail(const char *what) {
    perror(what);
    exit(1);
}

static void *delay_syncs(void *unused) {
    for (;;) {
        struct seccomp_notif call = {0};
        /* Both requests fail only if a signal has interrupted the caller, which then calls again. */
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) continue;
        usleep(delay);
        struct seccomp_notif_resp answer = {.id = call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &answer);
    }
    return unused;
}

int main(int count, char **arguments) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (count < 3) return 2;
    delay = (useconds_t)atoi(arguments[1]);
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    listener = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (listener < 0) fail("cannot intercept syncs, which needs Linux 5.5");

    pid_t helper = fork();
    if (helper < 0) fail("fork");
    if (helper == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        pthread_t thread;
        for (int started = 1; started < THREADS; started++) pthread_create(&thread, NULL, delay_syncs, NULL);
        delay_syncs(NULL);
    }
    execvp(arguments[2], arguments + 2);
    fail(arguments[2]);
}
