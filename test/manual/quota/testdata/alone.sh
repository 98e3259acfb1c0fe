#!/usr/bin/env bash
# alone.sh MAPGOSSIP QUOTA agent|embedded runs the example on a host whose maps are never filled,
# because the other hosts are off. The script runs in the repository's root.
. examples/cluster/hosts.sh
install "$2" /run/bin/quota
cp examples/quota/mapgossip.yaml /run
mode=$3 pins=/sys/fs/bpf/quota

# start FLAGS starts the loader, and stop ends it. The file /run/exit gets the exit code.
start() {
	local line="quota -device front $1"
	[ "$mode" = agent ] || line+=" -embed /run/mapgossip.yaml"
	rm -f /run/quota.{log,pid} /run/exit
	on lb-1 "set +e; $line >/run/quota.log 2>&1 & echo \$! >/run/quota.pid; wait \$!; echo \$? >/run/exit" &
	await test -s /run/quota.pid
}
stop() {
	kill "$(</run/quota.pid)"
	await test -s /run/exit
}

start_agent() {
	on lb-1 "mapgossip agent --config /run/mapgossip.yaml >/run/agent.log 2>&1 & echo \$! >/run/agent.pid"
	agent=$(</run/agent.pid)
	await on lb-1 "mapgossip members"
}

detached() { on lb-1 "ip -j link show front | jq -e '.[0].xdp == null'"; }

# attaches REASON checks that the loader gives up its wait, says why, and attaches its program.
attaches() {
	start "-wait 2s -quota 100"
	await grep 'attached to front' /run/quota.log
	grep "not filled after 2s.*$1" /run/quota.log
	on lb-1 "ip -j link show front | jq -e '.[0].xdp.prog.id'"
	[ "$mode" = embedded ] || await grep -x 0 /run/exit
}

# lose_maps removes the maps and the program, as a reboot does.
lose_maps() {
	on lb-1 "rm -r $pins"
	await detached
}

add_host 1
on lb-1 "ip link add front up type veth peer name back"
quota -help 2>&1 | grep -A1 -e '-wait' | grep -F '(default 30s)'

echo "# A signal ends the wait, and attaches nothing."
start "-wait 1h"
await grep 'waiting up to 1h' /run/quota.log
stop
detached

if [ "$mode" = agent ]; then
	echo "# No agent runs."
	attaches 'connection refused'
	lose_maps

	echo "# The agent accepts connections, but does not answer."
	start_agent
	kill -STOP "$agent"
	attaches 'deadline exceeded'
	kill -CONT "$agent"
	lose_maps
fi

echo "# No other member answers. After a reboot, the attached program has the saved rule."
attaches ''
await on lb-1 "mapgossip put rules 203.0.113.7 quota=5"
if [ "$mode" = agent ]; then
	kill "$agent"
	await test ! -e "/proc/$agent/exe"
	lose_maps
	start_agent
else
	stop
	lose_maps
fi
attaches ''
await on lb-1 "bpftool -j map dump pinned $pins/rules | jq -e '[.[].formatted.value.quota] == [5]'"
