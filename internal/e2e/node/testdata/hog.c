// The program of the test containers.
//
//   hog pause          sleeps
//   hog hold NAME MIB  holds MIB of memory, and each second looks for files with a number of MiB:
//                        /need/NAME        hold that much, also after a restart
//                        /need/NAME.once   hold that much until it is killed
//                        /need/NAME.child  a child process takes that much, once
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static void quit(int number) { _exit(0); }

// Huge pages fill at nearly the speed of hardware, so that a container dies as quickly as it would there.
static void grow(int mib) {
	static int has;
	for (; has < mib; has += 2)
		mmap(NULL, 2 << 20, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
}

static int asked(const char *name, const char *suffix) {
	char path[256];
	int mib = 0;
	snprintf(path, sizeof path, "/need/%s%s", name, suffix);
	FILE *file = fopen(path, "r");
	if (!file)
		return 0;
	if (fscanf(file, "%d", &mib) == 1 && *suffix)
		unlink(path);
	fclose(file);
	return mib;
}

int main(int argc, char **argv) {
	signal(SIGTERM, quit);
	signal(SIGCHLD, SIG_IGN);
	while (argc != 4)
		pause();
	for (grow(atoi(argv[3]));; sleep(1)) {
		grow(asked(argv[2], ""));
		grow(asked(argv[2], ".once"));
		int mib = asked(argv[2], ".child");
		if (mib && !fork()) {
			grow(mib);
			return 0;
		}
	}
}
