#!/bin/sh
# After an installation or an upgrade. A running agent is restarted in the new version, unless it
# would not come back as a member. The first start is for the operator, who names the maps before.
set -e
if [ "${1:-}" = configure ] && [ -z "${2:-}" ]; then # dpkg's first installation
	for example in /usr/share/mapgossip/etc/*; do
		[ -e "/etc/mapgossip/${example##*/}" ] || install -m 600 "$example" /etc/mapgossip/
	done
fi
if [ -e /etc/mapgossip/.without-example ]; then # see preinstall.sh
	rm -f /etc/mapgossip/agent.yaml /etc/mapgossip/.without-example
fi
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true # The installation must succeed, whatever happens to the agent.
[ "$(systemctl show -p MainPID --value mapgossip.service)" != 0 ] || exit 0

check_unit=/run/systemd/system/mapgossip-check.service
output=$(mktemp -d /run/mapgossip-check.XXXXXX)
trap 'rm -rf "$output" "$check_unit"' EXIT
touch "$output/report" "$output/errors"

# check runs 'agent --check' in a copy of the service, so that systemd itself applies the
# environment files and the drop-ins. Of the other commands, only those of the package run.
check() {
	{
		systemctl cat mapgossip.service | sed -n '/^\[Service\]/,/^\[\(Unit\|Install\)\]/p'
		cat <<-END
			[Unit]
			FailureAction=none
			[Service]
			Environment=MAPGOSSIP_CHECK=true
			Type=oneshot
			Restart=no
			WatchdogSec=0
			TimeoutStartSec=5min
			RuntimeDirectoryPreserve=yes
			StandardOutput=file:$output/report
			StandardError=file:$output/errors
			ExecStartPost=
			ExecStop=
			ExecStopPost=
			ExecStartPre=
		END
		grep '^ExecStartPre=' /usr/lib/systemd/system/mapgossip.service
	} >"$check_unit"
	systemctl start mapgossip-check.service 2>"$output/systemctl" && return
	systemctl reset-failed mapgossip-check.service 2>/dev/null
	return 1
}

# runs_encrypted asks the running agent, and also its log, because the agent may serve no HTTP.
runs_encrypted() {
	http=$(sed -n 's/^http  *\(.*\): the agent that runs has it$/\1/p' "$output/report")
	invocation=$(systemctl show -p InvocationID --value mapgossip.service)
	{
		[ -z "$http" ] || /usr/bin/mapgossip status --http "$http" -o json || true
		journalctl --no-pager -o cat "_SYSTEMD_INVOCATION_ID=$invocation"
	} 2>/dev/null | grep -Eq '"encrypted": ?true| encrypted=true'
}

if ! check; then
	echo "mapgossip: the running agent was NOT restarted, because the new release would not start,"
	echo "or would hold a map back:"
	if [ -s "$output/errors" ]; then cat "$output/errors"; else cat "$output/systemctl"; fi
	echo "Correct that before the next reboot, and run 'systemctl restart mapgossip'."
	echo "If the cluster has no key yet, first put MAPGOSSIP_INSECURE=true into /etc/mapgossip/mapgossip.env:"
	echo "the changelog in /usr/share/doc/mapgossip has the steps."
elif ! grep -q '^member .*, not encrypted' "$output/report" && ! runs_encrypted; then
	echo "mapgossip: the running agent was NOT restarted. It does not report that it encrypts, but the"
	echo "new release would find a key, and then could not talk to members without that key."
	echo "To stay unencrypted until all hosts are upgraded, put MAPGOSSIP_INSECURE=true into"
	echo "/etc/mapgossip/mapgossip.env, and name no keyring. Then run 'systemctl restart mapgossip'."
	echo "If the other members use the key already, only run that command."
else
	systemctl try-restart mapgossip.service || true # 'systemctl status' has the reason
fi >&2
