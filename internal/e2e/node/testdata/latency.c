// QEMU can limit the rate of a drive, but adds no latency below that rate. With this library, each read of a file whose name is
// like data-500us.img waits that long.
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static void await_drive(int file) {
	char link[32], path[4096] = "";
	unsigned microseconds;
	sprintf(link, "/proc/self/fd/%d", file);
	const char *name = readlink(link, path, sizeof path - 1) > 0 ? strrchr(path, '/') : NULL;
	if (name && sscanf(name, "/data-%uus.img", &microseconds) == 1)
		usleep(microseconds);
}

ssize_t pread64(int file, void *to, size_t size, off64_t at) {
	await_drive(file);
	return syscall(SYS_pread64, file, to, size, at);
}

ssize_t preadv64(int file, const struct iovec *to, int parts, off64_t at) {
	await_drive(file);
	return syscall(SYS_preadv, file, to, parts, at, 0);
}
