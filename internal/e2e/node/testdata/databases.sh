#!/bin/bash
# databases.sh DIRECTORY DEBIAN_SUITE unpacks real engines and their exporters into DIRECTORY/root, and makes two drives for the node:
# programs.img, which pods mount as /usr, and data.img. It installs nothing on the host, and needs gcc and user namespaces.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
LAB=$1 SUITE=$2
ROOT=$LAB/root

fetch() {
	local packages=(busybox-static e2fsprogs default-jre-headless postgresql mariadb-server-core mariadb-client-core redis-tools memcached
		prometheus-{postgres,mysqld,redis}-exporter)
	! grep -qsxF "${packages[*]}" "$LAB/.done" || return 0
	local apt=$LAB/apt file
	rm -rf "$LAB" && mkdir -p "$ROOT"
	"$HERE/../../../../deploy/image/apt.sh" "$apt" "$SUITE" amd64
	apt-get -qq -c "$apt/apt.conf" install --download-only --no-install-recommends "${packages[@]}"
	for file in "$apt"/archives/*.deb; do dpkg-deb -x "$file" "$ROOT"; done
	rm -rf "$apt" "$ROOT"/usr/share/{doc,locale,man}
	echo "${packages[*]}" >"$LAB/.done"
}

# The packages' scripts have not run, and a pod gets nothing of this tree but /usr.
complete_tree() {
	cd "$ROOT"
	mkdir -p dev tmp proc
	: >dev/null
	for name in bin sbin lib lib64; do ln -sfn "usr/$name" "$name"; done
	for applet in $(usr/bin/busybox --list); do [ -e "usr/bin/$applet" ] || ln -sf busybox "usr/bin/$applet"; done
	ln -sf redis-check-rdb usr/bin/redis-server
	ln -sf ../lib/jvm/default-java/bin/java usr/bin/java
	for program in usr/lib/postgresql/*/bin/*; do ln -sf "../../$program" usr/bin/; done
	find usr/lib/jvm -type l -lname '/etc/*' | while read -r link; do
		cp --remove-destination ".$(readlink "$link")" "$link" 2>/dev/null || rm "$link"
	done
	echo 'db:x:999:999::/:/bin/sh' >etc/passwd
}

# inside runs a command in the tree, as the user that the pods have.
inside() { unshare --map-user=999 --map-group=999 --root="$ROOT" /usr/bin/env -i PATH=/usr/bin:/usr/sbin "$@"; }

make_data() {
	rm -rf "$ROOT/data" && mkdir "$ROOT/data"
	# pgbench's table at scale 100: 1,280 MiB and an index of 214 MiB. A million rows are 150 MiB.
	inside initdb -N -A trust -U postgres -c dynamic_shared_memory_type=mmap /data/pg >/dev/null
	inside postgres --single -D /data/pg -c fsync=off -c wal_level=minimal -c max_wal_senders=0 postgres >/dev/null <<END
create table accounts as select aid, aid / 100000 + 1 bid, 0 abalance, ''::char(84) filler from generate_series(1, 10000000) aid
alter table accounts add primary key (aid)
create table history (aid int, filler text)
vacuum (freeze, analyze)
END
	ln "$(find "$ROOT/data/pg/base/5" -type f -printf '%s %p\n' | sort -n | tail -n 1 | cut -d ' ' -f 2-)" "$ROOT/data/blocks" # 1 GiB, for reader.c
	echo 'host all all all trust' >>"$ROOT/data/pg/pg_hba.conf"
	inside mariadb-install-db --no-defaults --force --basedir=/usr --datadir=/data/maria --innodb-log-file-size=16M >/dev/null
	inside mariadbd --no-defaults --bootstrap --datadir=/data/maria --innodb-log-file-size=16M <<END
create table test.t (id int primary key, filler char(200)) charset latin1 select seq id, 'x' filler from test.seq_1_to_1000000;
END
	# Without /proc, Java does not find its own libraries.
	local java=/usr/lib/jvm/default-java
	cp "$HERE/Fill.java" "$ROOT/tmp"
	inside LD_LIBRARY_PATH=$java/lib/server:$java/lib $java/bin/java -m jdk.compiler/com.sun.tools.javac.Main -d /usr/share/fill /tmp/Fill.java
}

# drive NAME DIRECTORY SIZE
drive() {
	inside /usr/sbin/mke2fs -q -F -t ext4 -O ^has_journal,^metadata_csum -d "$2" "/tmp/$1.img" "$3" >/dev/null
	mv "$ROOT/tmp/$1.img" "$LAB"
}

fetch
complete_tree
make_data
gcc -O1 -static -s -o "$ROOT/usr/bin/reader" "$HERE/reader.c"
gcc -O1 -shared -fPIC -o "$LAB/latency.so" "$HERE/latency.c"
drive programs /usr 2G
drive data /data 5G
for microseconds in 500 1000 5000; do ln -f "$LAB/data.img" "$LAB/data-${microseconds}us.img"; done
