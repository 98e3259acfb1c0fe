#!/bin/sh
# keepalived runs this as /usr/libexec/keepalived/mapgossip.sh. Red Hat's SELinux policy lets only the
# programs in that directory connect to the agent.
#
#   mapgossip.sh fit       exits with 0 if this host could take over
#   mapgossip.sh ADDRESS   this host has got or lost ADDRESS
#
# The host that has the address takes over, the other one goes on standby. Several of these scripts
# may run at the same time, in any order. So they take turns, and each looks where the address is
# now. keepalived does not call again if the agent is just being restarted, so the script tries for
# five minutes.

if [ "$1" = fit ]; then
	exec mapgossip status --self
fi

# keepalived adds arguments that say what has changed. When it stops, it leaves its scripts one
# second, and systemd ends what it leaves behind. So a process of its own does the work.
# SELinux lets systemd execute a shell, but not this file.
if [ $# -gt 1 ]; then
	systemd-run --quiet --collect --no-block /bin/sh "$0" "$1" 2>/dev/null && exit
	setsid "$0" "$1" &
	exit
fi

exec 9>/run/mapgossip-keepalived.lock
flock 9

tries=300
while [ $tries -gt 0 ]; do
	if ip -o address show to "$1" | grep -q .; then
		role=takeover
	else
		role=standby
	fi
	mapgossip $role && exit 0
	tries=$((tries - 1))
	sleep 1
done
exit 1
