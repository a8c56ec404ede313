// Preloaded into a process, this shifts its wall clock by OFFSET seconds and renames its machine.
// Monotonic clocks stay as they are, so timeouts work.

#define _GNU_SOURCE
#include <stdio.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  int failed = syscall(SYS_clock_gettime, clock, now);
  if (!failed && clock == CLOCK_REALTIME) now->tv_sec += OFFSET;
  return failed;
}

// PostgreSQL's clock, by which leases end.
int gettimeofday(struct timeval *now, void *zone) {
  int failed = syscall(SYS_gettimeofday, now, zone);
  if (!failed) now->tv_sec += OFFSET;
  return failed;
}

int gethostname(char *name, size_t size) {
  snprintf(name, size, "test-host");
  return 0;
}
