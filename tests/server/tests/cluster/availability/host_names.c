// Loaded with LD_PRELOAD: "localhost" resolves to the addresses in STATE_FILE. If that is empty, the
// lookup fails as in a DNS outage. No other name resolves.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>

typedef int lookup(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints, struct addrinfo **found) {
  lookup *real = (lookup *)dlsym(RTLD_NEXT, "getaddrinfo");
  struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = hints ? hints->ai_socktype : 0};
  if (!name || strcmp(name, "localhost")) return real(name, port, &numeric, found);
  FILE *state = fopen(STATE_FILE, "re");
  if (!state) return EAI_AGAIN;
  char address[64];
  struct addrinfo **last = found;
  *last = NULL;
  while (fscanf(state, "%63s", address) == 1 && !real(address, port, &numeric, last))
    while (*last) last = &(*last)->ai_next;
  fclose(state);
  return *found ? 0 : EAI_AGAIN;
}
