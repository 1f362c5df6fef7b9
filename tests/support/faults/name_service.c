/* Answers for the names that end in ".test", from the directory $TEST_NAMES: each name is a symbolic link to its
   address. While a file "silent" is there, a lookup fails after 10 s, as with a name server that is down. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *directory = getenv("TEST_NAMES"), *ending = name ? strrchr(name, '.') : NULL;
    char path[PATH_MAX], address[64] = "";
    if (!directory || !ending || strcmp(ending, ".test") || (hints && hints->ai_flags & AI_NUMERICHOST))
        return real(name, service, hints, found);
    snprintf(path, sizeof path, "%s/silent", directory);
    if (!access(path, F_OK)) {
        sleep(10);
        return EAI_AGAIN;
    }
    snprintf(path, sizeof path, "%s/%s", directory, name);
    return readlink(path, address, sizeof address - 1) < 0 ? EAI_NONAME : real(address, service, hints, found);
}
