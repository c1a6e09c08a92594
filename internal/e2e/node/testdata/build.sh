#!/bin/bash
# build.sh DIRECTORY KUBERNETES_VERSION DEBIAN_SUITE fetches the control plane and QEMU, and builds the node's file system and
# images. It installs nothing on the host, and keeps its downloads for the next time.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
LAB=$1 KUBERNETES=$2 SUITE=$3
DEB=$LAB/debian
DEBIAN=("$DEB/usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2" --library-path "$DEB/usr/lib/x86_64-linux-gnu")

# require PROGRAM ADVICE
require() { command -v "$1" >/dev/null || { echo "the node tests need $1 on PATH: $2" >&2; exit 1; }; }

fetch_kubernetes() {
	local packages=(etcd coredns kubernetes-{server,node,client}"=$KUBERNETES")
	! grep -qsxF "${packages[*]}" "$LAB/kube/.done" || return 0
	require micromamba "install it; it fetches Kubernetes and etcd from conda-forge"
	rm -rf "$LAB/kube"
	micromamba create -q -y -p "$LAB/kube" --override-channels -c conda-forge "${packages[@]}"
	echo "${packages[*]}" >"$LAB/kube/.done"
}

# Unpacks Debian packages with an apt state of its own. No package script runs.
fetch_debian() {
	local packages=(busybox-static containerd containernetworking-plugins crun mount nftables redis-tools e2fsprogs qemu-system-x86)
	! grep -qsxF "${packages[*]}" "$DEB/.done" || return 0
	local apt=$LAB/apt file
	rm -rf "$DEB" "$apt" && mkdir "$DEB"
	"$HERE/../../../../deploy/image/apt.sh" "$apt" "$SUITE" amd64
	apt-get -qq -c "$apt/apt.conf" install --download-only --no-install-recommends "${packages[@]}"
	(cd "$apt/archives" && apt-get -qq -c "$apt/apt.conf" download prometheus \
		"$(apt-cache -c "$apt/apt.conf" depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ {print $2}')")
	for file in "$apt"/archives/*.deb; do dpkg-deb -x "$file" "$DEB"; done
	rm -rf "$apt"
	echo "${packages[*]}" >"$DEB/.done"
}

# skeleton ROOT makes a file system with busybox.
skeleton() {
	rm -rf "$1"
	mkdir -p "$1"/{usr/{bin,lib/x86_64-linux-gnu},lib64,etc,proc,sys,dev,run,tmp,var/log,need}
	chmod 1777 "$1/tmp"
	ln -s usr/bin usr/lib "$1"
	cp "$DEB/usr/bin/busybox" "$1/usr/bin"
	for applet in $("$DEB/usr/bin/busybox" --list | grep -vx busybox); do ln -s busybox "$1/usr/bin/$applet"; done
	printf 'root:x:0:0::/:/bin/sh\n' >"$1/etc/passwd"
	printf 'root:x:0:\n' >"$1/etc/group"
}

# programs ROOT DIRECTORY FILE... copies programs and their libraries.
programs() {
	mkdir -p "$1/$2"
	cp "${DEBIAN[0]}" "$1/lib64"
	for file in "${@:3}"; do
		cp --remove-destination "$file" "$1/$2"
		{ "${DEBIAN[@]}" --list "$file" || true; } 2>/dev/null | awk '$2 == "=>" {print $3}' | xargs -r cp -u -t "$1/usr/lib/x86_64-linux-gnu"
	done
}

# image NAME ROOT COMMAND_AS_JSON writes the archive of the image localhost/NAME:1.
image() {
	tar -C "$2" --owner=0 --group=0 -cf layer.tar .
	printf '{"architecture":"amd64","os":"linux","config":{"Env":["PATH=/usr/bin"],"Cmd":%s},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$3" "$(sha256sum layer.tar | cut -c-64)" >config.json
	echo '[{"Config":"config.json","RepoTags":["localhost/'"$1"':1"],"Layers":["layer.tar"]}]' >manifest.json
	tar -cf "root/images/$1.tar" manifest.json config.json layer.tar
}

build_guest() {
	rm -rf "$LAB/tmp" && mkdir -p "$LAB/tmp/hog" && cd "$LAB/tmp"
	skeleton root
	mkdir root/images
	printf 'tcp 6\nudp 17\nsctp 132\n' >root/etc/protocols
	install -m 755 "$HERE/guest-init.sh" root/init
	programs root usr/bin "$DEB"/usr/bin/{containerd,containerd-shim-runc-v2,ctr,crun,mount,umount} "$DEB/usr/sbin/nft" \
		"$LAB"/kube/bin/{kubelet,kube-proxy,coredns}
	programs root opt/cni/bin "$DEB"/usr/lib/cni/{loopback,ptp,host-local}

	gcc -O1 -static -s -o hog/hog "$HERE/hog.c"
	image hog hog '["/hog","pause"]'
	skeleton redis
	programs redis usr/bin "$DEB/usr/bin/redis-check-rdb"
	mv redis/usr/bin/redis-{check-rdb,server} # one program under two names
	image redis redis '["redis-server"]'

	# The second disk is a tar archive with the credentials and settings of one run.
	skeleton initrd
	{
		echo '#!/bin/sh'
		for module in virtio{,_ring,_pci_modern_dev,_pci_legacy_dev,_pci,_blk} failover net_failover virtio_net overlay \
			veth nfnetlink crc32c_generic libcrc32c nf_{defrag_ipv{4,6},conntrack{,_netlink},nat,tables,reject_ipv4} \
			nft_{chain_nat,nat,masq,ct,numgen,reject{,_ipv4},fib{,_ipv4}}; do
			file=$(find "$DEB/usr/lib/modules" -name "$module.ko.xz") # none if it is built in
			[ -z "$file" ] || { "$DEB/usr/bin/busybox" xzcat "$file" >"initrd/$module.ko" && echo "insmod /$module.ko"; }
		done
		echo 'mount -t devtmpfs dev /dev; mkdir /new; mount -t ext4 /dev/vda /new; tar -xf /dev/vdb -C /new/etc; exec switch_root /new /init'
	} >initrd/init
	chmod +x initrd/init
	(cd initrd && find . | "$DEB/usr/bin/busybox" cpio -o -H newc) >"$LAB/initrd"
	cp "$DEB"/boot/vmlinuz-* "$LAB/vmlinuz"
	MKE2FS_CONFIG=$DEB/etc/mke2fs.conf "${DEBIAN[@]}" "$DEB/usr/sbin/mke2fs" -q -t ext4 -O ^has_journal,^metadata_csum -d root disk.img 6G
	mv disk.img "$LAB"
	rm -rf "$LAB/tmp"
}

require gcc "install the packages gcc and libc6-dev"
mkdir -p "$LAB"
fetch_kubernetes
fetch_debian
build_guest
