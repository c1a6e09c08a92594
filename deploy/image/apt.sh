#!/bin/bash
# apt.sh DIRECTORY SUITE ARCH sets up an apt state for a Debian release. With it, `apt-get -c DIRECTORY/apt.conf` downloads that
# release's packages and verifies their signatures, without root and without changing the host.
set -euo pipefail
apt=$1 suite=$2 arch=$3
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
if ! command -v apt-get >/dev/null || [ ! -e $keyring ]; then
	echo "fetching Debian's packages needs apt-get and the package debian-archive-keyring, as on Debian or Ubuntu" >&2
	exit 1
fi

# mirror SUFFIX prints the host's own mirror of the archive debianSUFFIX, or else Debian's.
mirror() {
	# With --no-release-info, apt knows the mirror even if it has never been updated.
	# shellcheck disable=SC2016 # apt expands the format
	apt-get indextargets --no-release-info --format '$(RELEASE) $(COMPONENT) $(REPO_URI)' |
		awk -v release="$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)$1" -v archive="debian$1" '
			!url && $1 == release && $2 == "main" && $3 ~ archive "([.]list)?/$" {url = $3}
			END {print url ? url : "http://deb.debian.org/" archive}'
}

mkdir -p "$apt"/{lists,archives}/partial "$apt/none"
: >"$apt/status"
cat >"$apt/sources.list" <<END
deb [signed-by=$keyring] $(mirror "") $suite main
deb [signed-by=$keyring] $(mirror -security) $suite-security main
END
cat >"$apt/apt.conf" <<END
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
#clear APT::Architectures;
APT::Architecture "$arch"; APT::Architectures {"$arch";};
Acquire::Retries "3"; Acquire::Languages "none";
Dir::State "$apt"; Dir::State::status "$apt/status"; Dir::Cache "$apt";
Dir::Etc::sourcelist "$apt/sources.list"; Dir::Etc::sourceparts "$apt/none";
END
apt-get -qq -c "$apt/apt.conf" update --error-on=any
