/* A minimal TCP relay on loopback: `relay PORT SERVER-PORT`.
 *
 * It parses nothing, and makes three system calls per message. So no proxy can serve a single client for less.
 * Sending blocks, so it suits only clients that read their replies.
 */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { MAX_DESCRIPTORS = 1024, MAX_EVENTS = 256, CLOSED = -1 };

static const int ON = 1;
static int peers[MAX_DESCRIPTORS];

static int check(int result, const char *action) {
    if (result < 0) {
        perror(action);
        exit(1);
    }
    return result;
}

static struct sockaddr_in loopback(const char *port) {
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(atoi(port)), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static void watch(int poller, int fd, int peer) {
    struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};
    if (fd >= MAX_DESCRIPTORS) {
        fputs("too many connections\n", stderr);
        exit(1);
    }
    peers[fd] = peer;
    check(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &ON, sizeof ON), "setsockopt");
    check(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event), "epoll_ctl");
}

static void accept_client(int poller, int listener, struct sockaddr_in server_address) {
    int client = check(accept(listener, NULL, NULL), "accept");
    int server = check(socket(AF_INET, SOCK_STREAM, 0), "socket");
    check(connect(server, (struct sockaddr *)&server_address, sizeof server_address), "connect");
    watch(poller, client, server);
    watch(poller, server, client);
}

static void forward(int fd) {
    static char buffer[65536];
    int peer = peers[fd];
    if (peer == CLOSED) return;
    ssize_t size = recv(fd, buffer, sizeof buffer, 0);
    if (size > 0 && send(peer, buffer, size, MSG_NOSIGNAL) == size) return;
    peers[fd] = peers[peer] = CLOSED;
    close(fd);
    close(peer);
}

int main(int argc, char **argv) {
    if (argc != 3) {
        fputs("usage: relay PORT SERVER-PORT\n", stderr);
        return 2;
    }
    struct sockaddr_in address = loopback(argv[1]);
    int poller = check(epoll_create1(0), "epoll_create1");
    int listener = check(socket(AF_INET, SOCK_STREAM, 0), "socket");
    check(setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &ON, sizeof ON), "setsockopt");
    check(bind(listener, (struct sockaddr *)&address, sizeof address), "bind");
    check(listen(listener, SOMAXCONN), "listen");
    watch(poller, listener, CLOSED);
    puts("ready");
    fflush(stdout);
    for (;;) {
        struct epoll_event events[MAX_EVENTS];
        int count = epoll_wait(poller, events, MAX_EVENTS, -1);
        int has_new_client = 0;
        for (int index = 0; index < count; index++) {
            if (events[index].data.fd == listener) has_new_client = 1;
            else forward(events[index].data.fd);
        }
        /* Accept last, or a stale event could name a descriptor that has been reused. */
        if (has_new_client) accept_client(poller, listener, loopback(argv[2]));
    }
}
