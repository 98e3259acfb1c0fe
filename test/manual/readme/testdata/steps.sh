#!/usr/bin/env bash
# steps.sh MAPGOSSIP KEYGEN CONFIG LOAD PUT sets up three hosts with these parts of docs/blocklist.md.
# It runs in the repository's root.
. examples/cluster/hosts.sh
hosts=(lb-1 lb-2 lb-3)

# The hosts have no systemd, so this systemctl runs the unit's command. 'make test-host' tests the real package.
cat >/run/bin/systemctl <<EOF
#!/bin/sh -e
test "\$*" = "enable --now mapgossip"
$(sed -n 's|^ExecStart=/usr/local/bin/||p' deploy/systemd/mapgossip.service) >"/run/\$(hostname).log" 2>&1 &
EOF
chmod +x /run/bin/systemctl
for n in 1 2 3; do
	add_host $n
	install -D -m 600 deploy/agent.yaml /run/lb-$n/mapgossip/agent.yaml
	cp /etc/passwd /etc/group /run/lb-$n
	on lb-$n "mount --bind /run/lb-$n /etc"
done

on lb-1 "$2"
for host in lb-2 lb-3; do cp -p /run/lb-1/mapgossip/keyring /run/$host/mapgossip; done

for host in "${hosts[@]}"; do
	echo "$3" >"/run/$host/mapgossip/agent.yaml"
	on "$host" "$4; systemctl enable --now mapgossip"
done

on lb-3 "mapgossip status --members 3 --wait 10m" | tee /run/answer
if grep -q '^what to do' /run/answer; then
	echo "status has a complaint" >&2
	exit 1
fi
on lb-3 "$5"
for host in "${hosts[@]}"; do
	on "$host" "xdp-filter status | grep -wF 203.0.113.5"
	on "$host" "mapgossip dump filter_ipv4 | grep -wF 203.0.113.5"
done
