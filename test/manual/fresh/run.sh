#!/usr/bin/env bash
# run.sh TREE RELEASE LINE runs a command line in a clone of HEAD, on a minimal Debian that has only Go, git, make
# and gcc. RELEASE is bookworm or trixie. The script creates the folder TREE unless it exists, so that further
# lines find what earlier ones have installed and built. 'as_user LINE' runs a line as an ordinary user without sudo.
#
# The tree has its own mounts, processes and host name. It shares this machine's network, in order to install
# packages, and this machine's Go. The script needs root and debootstrap.
set -euo pipefail
tree=$(realpath "$1") release=$2 line=$3

if [ -z "${IN_NAMESPACES:-}" ]; then
	if [ ! -e "$tree/complete" ]; then
		echo "creating Debian $release in $tree"
		debootstrap --variant=minbase --include=git,make,gcc,libc6-dev "$release" "$tree" ${MIRROR:+"$MIRROR"} >/dev/null
		printf '#!/bin/sh\nexit 101\n' >"$tree/usr/sbin/policy-rc.d" # Packages must not start services on the shared network.
		chmod +x "$tree/usr/sbin/policy-rc.d"
		cp /etc/hosts "$tree/etc/"
		install -D -m 644 {,"$tree"}/etc/ssl/certs/ca-certificates.crt # Go needs them to download modules.
		chroot "$tree" useradd --create-home user
		touch "$tree/complete"
	fi
	git -C "$(dirname "$0")" bundle create --quiet "$tree/source.bundle" HEAD
	IN_NAMESPACES=1 exec unshare --mount --uts --ipc --pid --kill-child bash "$0" "$@"
fi

mount --bind "$tree" "$tree"
mkdir -p "$tree/usr/local/go" "$tree/old"
mount --bind -o ro "$(go env GOROOT)" "$tree/usr/local/go"
mount --rbind /dev "$tree/dev"
mount -t proc proc "$tree/proc"
mount -t sysfs sysfs "$tree/sys"
mount -t tmpfs tmpfs "$tree/run"
proxy=$(go env GOPROXY)

# After chroot, the kernel would refuse user namespaces, which a real machine allows.
cd "$tree"
pivot_root . old
hash -r
umount --lazy /old

as_user() { setpriv --reuid user --regid user --init-groups env HOME=/home/user bash -ec "in_clone; $1"; }
in_clone() {
	[ -d ~/mapgossip ] || git init --quiet --initial-branch main ~/mapgossip
	cd ~/mapgossip || return
	git fetch --quiet /source.bundle HEAD
	git reset --quiet --hard FETCH_HEAD
}

# The shell stays the first process of the namespace, so that it reaps orphans.
env -i HOME=/root PATH=/usr/local/go/bin:/usr/sbin:/usr/bin GOPROXY="$proxy" \
	bash -ec "$(declare -f as_user in_clone); export -f in_clone; in_clone; $line"
