#!/bin/bash
# rootfs.sh FILE SUITE ARCH writes the image's first layer: glibc, CA certificates and time zones from Debian's packages.
# No package script runs, so it works for any architecture. The same package versions give the same bytes.
set -euo pipefail
export LC_ALL=C
umask 022
out=$1 suite=$2 arch=$3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work" # when root runs apt, it downloads as another user
root=$work/root

"$(dirname "$0")/apt.sh" "$work" "$suite" "$arch" ||
	{ echo "to build the image without apt, name a base image with BASE=; see docs/start/kubernetes.md" >&2; exit 1; }
# This brings what libc6 depends on. The dependencies of the others serve only their scripts.
apt-get -qq -c "$work/apt.conf" install --download-only --no-install-recommends libc6
(cd "$work/archives/partial" && apt-get -qq -c "$work/apt.conf" download base-files ca-certificates tzdata && mv ./*.deb ..)

# Vulnerability scanners read status.d, as in distroless images.
records=$root/var/lib/dpkg/status.d
mkdir -p "$records"
for file in "$work"/archives/*.deb; do
	package=$(dpkg-deb --field "$file" Package)
	dpkg-deb --extract "$file" "$root"
	dpkg-deb --field "$file" >"$records/$package"
	dpkg-deb --info "$file" md5sums >"$records/$package.md5sums"
done

cat "$root"/usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
printf '%s\n' root:x:0:0::/root:/sbin/nologin nonroot:x:65532:65532::/var/lib/tidemark:/sbin/nologin >"$root/etc/passwd"
printf '%s\n' root:x:0: nonroot:x:65532: >"$root/etc/group"
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
ln -s /usr/share/zoneinfo/Etc/UTC "$root/etc/localtime"
rm -rf "$root/var/run" && ln -s /run "$root/var/run"

rm -rf "${root:?}"/usr/{lib/*/gconv,sbin/*,share/{base-files,ca-certificates,lintian,man}} "$root/etc/update-motd.d"
find "$root/usr/share/doc" -mindepth 2 -maxdepth 2 ! -name copyright -exec rm -r {} +
tar -C "$root" --format=gnu --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf "$out" .
