#!/usr/bin/env bash
# http.sh MAPGOSSIP MAP COMMAND LINES ... shares the map whose C source is MAP between two hosts. It
# pastes each COMMAND into one shell, and waits until all output has LINES lines. Then it prints that output.
. examples/cluster/hosts.sh
printf '#include <linux/bpf.h>\n#include <bpf/bpf_helpers.h>\n%s\nSEC("xdp") int pass(void *packet) { return XDP_PASS; }\n' "$2" |
	clang -O2 -g -target bpf -I "/usr/include/$(uname -m)-linux-gnu" -x c -c - -o /run/rules.o
for n in 1 2; do
	add_host $n
	on lb-$n "bpftool prog load /run/rules.o /sys/fs/bpf/pass pinmaps /sys/fs/bpf
		mapgossip agent --bind 192.0.2.$n --join 192.0.2.1 --map /sys/fs/bpf/rules,key=ipv4 &" >/run/lb-$n.log 2>&1
done
on lb-1 "mapgossip status --members 2 --wait 5m" >/run/status.log

shift 2
script="cd /run; $(declare -f await); has_lines() { ((\$(grep -cv '^: ping\|^$' /run/answers.log) >= \$1)); }"
while (($#)); do
	script+=$'\n'"$1"$'\n'"await has_lines $2"
	shift 2
done
on lb-1 "$script" >/run/answers.log
cat /run/answers.log
