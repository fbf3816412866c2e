/* Delays some system calls of every process that preloads it. See __main__.py. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

/* Forked processes would share the state of rand(). */
static unsigned below(unsigned limit) {
    unsigned number;
    if (getrandom(&number, sizeof number, 0) < 0) abort();
    return number % limit;
}

static void delay(unsigned longest_ms) {
    if (longest_ms) usleep(1000 * below(longest_ms));
}

int fsync(int fd) {
    delay(FSYNC_MS);
    return REAL(fsync)(fd);
}

int fdatasync(int fd) {
    delay(FSYNC_MS);
    return REAL(fdatasync)(fd);
}

/* Most tests reconnect for each command, so this lets gossip and timers come between any two steps.
 * A process stalls at most once per second, or a proxy with many links would exceed the node timeout. */
int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t length) {
    static time_t stalled_at;
    if (time(NULL) != stalled_at && below(8) == 0) {
        delay(STALL_MS);
        stalled_at = time(NULL);
    }
    return REAL(connect)(fd, address, length);
}
