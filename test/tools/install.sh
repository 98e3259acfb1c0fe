#!/usr/bin/env bash
# install.sh TOOL...  installs those of the tools that do not run on this machine, and says so first.
# install.sh --clang  prints the name of a clang that compiles for BPF.
#
# The script installs with apt-get or dnf. On any other system it lists all that is missing, and fails.
set -euo pipefail

# Debian has no sbin in the PATH of ordinary users. The script's tests replace both of these defaults.
PATH=$PATH:${SBIN:-/usr/sbin:/sbin}
os_release=${OS_RELEASE:-/etc/os-release}

# Each row has a tool, an argument with which the tool succeeds if it works, and its packages for apt and for dnf.
# A tool with the argument - is not run. Any other tool only has to be on the PATH, and has a package of the same name.
known='
/usr/lib/cni/bridge  -          containernetworking-plugins containernetworking-plugins
bpftool              version    bpftool                     bpftool
busybox              true       busybox-static              busybox
chromium             --version  chromium,fonts-dejavu-core  chromium,dejavu-sans-fonts
curl                 --version  curl                        curl
fail2ban-client      --version  fail2ban                    fail2ban-server
htpasswd             -          apache2-utils               httpd-tools
ip                   -V         iproute2                    iproute
jq                   --version  jq                          jq
keepalived           --version  keepalived                  keepalived
libbpf               -          libbpf-dev                  libbpf-devel
mke2fs               -V         e2fsprogs                   e2fsprogs
nft                  --version  nftables                    nftables
nginx                -v         nginx-light                 nginx
nsenter              --version  util-linux                  util-linux
pgrep                --version  procps                      procps-ng
ping                 -V         iputils-ping                iputils
qemu-system-aarch64  --version  qemu-system-arm             qemu-system-aarch64
qemu-system-x86_64   --version  qemu-system-x86             qemu-system-x86
redis-check-rdb      -v         redis-tools                 /usr/bin/redis-check-rdb
setpriv              --version  util-linux                  util-linux
setsid               --version  util-linux                  util-linux
shellcheck           --version  shellcheck                  ShellCheck
socat                -V         socat                       socat
ss                   -V         iproute2                    iproute
sysctl               --version  procps                      procps-ng
systemd-analyze      --version  systemd                     systemd
tc                   -V         iproute2                    iproute-tc
unshare              --version  util-linux                  util-linux
xdp-filter           -          xdp-tools                   xdp-tools
xz                   --version  xz-utils                    xz
'

# A system can have the other family's package manager as a mere tool, so its own comes first.
managers='apt-get dnf'
if grep -qsE '^ID(_LIKE)?=.*(fedora|rhel)' "$os_release"; then managers='dnf apt-get'; fi
manager=
for name in $managers; do
	if command -v "$name" >/dev/null; then manager=${manager:-$name}; fi
done

declare -A probe packages
while read -r tool argument apt dnf; do
	[ -n "$tool" ] || continue
	[ "$argument" = - ] || probe[$tool]=$argument
	if [ "$manager" = dnf ]; then packages[$tool]=$dnf; else packages[$tool]=$apt; fi
done <<<"$known"

# Before Ubuntu 25.04, bpftool is a script that looks for the real tool in a package of the running kernel.
advice=
if grep -qsE '^UBUNTU_CODENAME=(focal|jammy|noble)$' "$os_release"; then
	packages[bpftool]=linux-tools-common,linux-tools-$(uname -r)
	advice=" If this kernel is not Ubuntu's, install linux-tools-generic, whose bpftool is in /usr/lib/linux-tools/*/."
fi

# find_clang takes $CLANG if it is set. Otherwise it prefers the system's default to a version such as clang-19.
find_clang() {
	local name names=("${CLANG:-clang}")
	[ -n "${CLANG:-}" ] || mapfile -t -O 1 names < <(compgen -c clang- | grep -xE 'clang-[0-9]+' | sort -Vr)
	for name in "${names[@]}"; do
		if "$name" -target bpf -x c -c -o /dev/null /dev/null 2>/dev/null; then
			echo "$name"
			return
		fi
	done
	return 1
}

runs() {
	case $1 in
	clang) find_clang ;;
	libbpf) "$(find_clang || echo cc)" -E -x c - <<<'#include <bpf/bpf_helpers.h>' ;;
	*) if [ -n "${probe[$1]:-}" ]; then "$1" "${probe[$1]}" </dev/null; else command -v "$1"; fi ;;
	esac &>/dev/null
}

find_missing() {
	missing=()
	for tool in "$@"; do runs "$tool" || missing+=("$tool"); done
}

fail() {
	echo "$*" >&2
	exit 1
}

if [ -n "${CLANG:-}" ] && ! runs clang; then
	fail "CLANG=$CLANG does not compile for BPF. Correct or unset CLANG."
fi
case ${1:-} in
--clang)
	find_clang || fail "No clang on this machine compiles for BPF. Install clang, or name one in CLANG."
	exit
	;;
-*) fail "Usage: install.sh TOOL... or install.sh --clang" ;;
esac

find_missing "$@"
[ ${#missing[@]} != 0 ] || exit 0
problem="These tools are missing or do not run: ${missing[*]/libbpf/libbpf-headers}."
[ -n "$manager" ] || fail "$problem Install them with this system's package manager, and try again."

command=("$manager" install -y)
[ "$manager" = dnf ] || command+=(--no-install-recommends)
for tool in "${missing[@]}"; do
	list=${packages[$tool]:-$tool}
	for name in ${list//,/ }; do
		[[ " ${command[*]} " == *" $name "* ]] || command+=("$name")
	done
done

root=()
if [ "$(id -u)" != 0 ]; then
	command -v sudo >/dev/null || fail "$problem There is no sudo, so run this as root: ${command[*]}"
	root=(sudo)
fi
echo "$problem Running:" "${root[@]}" "${command[@]}" >&2
if [ "$manager" = dnf ]; then
	"${root[@]}" "${command[@]}" -q
else
	# Tests install in parallel, and apt-get update fails instead of waiting for another one.
	"${root[@]}" flock /tmp/mapgossip.install sh -c 'apt-get update -qq
		DEBIAN_FRONTEND=noninteractive exec "$@" -qq -o DPkg::Lock::Timeout=600' sh "${command[@]}"
fi >/dev/null || true # The check below names what a failed installation has left missing.

hash -r
find_missing "${missing[@]}"
[ ${#missing[@]} = 0 ] ||
	fail "These tools still do not run: ${missing[*]}. Install them by other means, put them on the PATH, and try again.$advice"
