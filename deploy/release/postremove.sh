#!/bin/sh
# The keyring stays, whatever happens: the operator made it.
set -e
case "$1" in
remove | 0)
	if [ -d /run/systemd/system ]; then
		systemctl daemon-reload
	fi
	# Hooks that are left in the kernel cost time on each update of a map. The files tally_… stay:
	# without them, the next agent would count again what counters have from other hosts.
	rm -rf /sys/fs/bpf/mapgossip/capture_* /sys/fs/bpf/mapgossip/mapgossip_link_*
	# A killed agent leaves its last records here. Its mark state_behind_… stays, and says that they are missing.
	rm -rf /sys/fs/bpf/mapgossip/state_tail_*
	rmdir /sys/fs/bpf/mapgossip 2>/dev/null || true # not empty, or not there
	;;
upgrade | 1)
	# After a downgrade to a unit that does not pin by default, no agent would read the pinned hooks.
	unit=/usr/lib/systemd/system/mapgossip.service
	if [ -e $unit ] && ! grep -qsE '^(Environment=CAPTURE_PINS_DIRECTORY=|capture-pins:|MAPGOSSIP_CAPTURE_PINS=.)' \
		$unit /etc/mapgossip/agent.yaml /etc/mapgossip/mapgossip.env; then
		rm -rf /sys/fs/bpf/mapgossip/capture_*
	fi
	;;
purge)
	rm -rf /var/lib/mapgossip /sys/fs/bpf/mapgossip/state_behind_*
	rm -f /etc/mapgossip/agent.yaml
	rmdir /etc/mapgossip 2>/dev/null || true # not empty, or not there
	;;
esac
