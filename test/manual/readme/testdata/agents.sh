#!/usr/bin/env bash
# agents.sh MAPGOSSIP START WRITE END pastes the README's three blocks into one host. It runs in the
# repository's root.
. examples/cluster/hosts.sh
add_host 1
rm -r /etc/mapgossip

# The second round finds nothing of the first one.
for _ in 1 2; do
	# The agents keep the output of START open, so it goes into a file.
	on lb-1 "$2" >/run/start.log
	grep -F 'key: cb 00 71 07  value: 01' /run/start.log
	grep -Fx 'Found 1 element' /run/start.log

	on lb-1 "$3" >/run/write.log
	grep -E '^198\.51\.100\.9 .* h2 ' /run/write.log
	on lb-1 "curl -fsS http://127.0.0.1:7947/ | grep -F '<title>mapgossip'"

	on lb-1 "$4"
	on lb-1 "ss -Hltun >/run/sockets && ! test -s /run/sockets"
	on lb-1 "! compgen -G '/sys/fs/bpf/demo*' && ! compgen -G '/run/demo*'"
done
