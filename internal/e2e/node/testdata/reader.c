// reader HOW FILE MIB KIB COUNT reads the first MIB of a file in blocks of KIB without end, as storage engines do, and keeps the
// number of blocks in the file COUNT. HOW is "random" or "scan" for read calls, "map" for a mapping, or "direct" for O_DIRECT.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

// Stands for the work that an engine does with a block.
static void process(const volatile char *block, long size) {
	for (int pass = 0; pass < 20; pass++)
		for (long i = 0; i < size; i += 64)
			(void)block[i];
	for (volatile int i = 0; i < 100000; i++) {}
}

int main(int argc, char **argv) {
	if (argc != 6)
		return 2;
	const char *how = argv[1];
	long span = atol(argv[3]) << 20, size = atol(argv[4]) << 10, blocks = span / size;
	int file = open(argv[2], O_RDONLY | (strcmp(how, "direct") ? 0 : O_DIRECT)), count = open(argv[5], O_WRONLY | O_CREAT, 0666);
	char *buffer = aligned_alloc(4096, size), *map = mmap(NULL, span, PROT_READ, MAP_SHARED, file, 0);
	if (file < 0 || count < 0 || map == MAP_FAILED) {
		perror("reader");
		return 1;
	}
	for (long done = 0;; done++) {
		long at = size * (strcmp(how, "scan") ? random() % blocks : done % blocks);
		if (!strcmp(how, "map"))
			process(map + at, size);
		else if (pread(file, buffer, size, at) == size)
			process(buffer, size);
		else
			return 1;
		if (done % 16 == 0) {
			char line[24];
			if (pwrite(count, line, sprintf(line, "%ld\n", done), 0) < 0)
				return 1;
		}
	}
}
