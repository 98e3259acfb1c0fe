# shellcheck shell=bash
# The .deb, from installation to purge, and its upgrade from older.deb, release 0.8.0. host.sh runs
# it. The other member runs in a network namespace, at the second name of the packaged agent.yaml.

insmod /root/veth.ko
ip netns add peer
ip link add eth0 type veth peer name eth0 netns peer
ip address add 192.0.2.1/24 dev eth0
ip link set eth0 up
ip -n peer address add 192.0.2.2/24 dev eth0
ip -n peer link set eth0 up
ip -n peer link set lo up
printf '192.0.2.1 lb-1.example\n192.0.2.2 lb-2.example\n' >>/etc/hosts
bpftool map create /sys/fs/bpf/peer type hash key 4 value 8 entries 1024 name peer
dpkg-deb -x older.deb older
rm /bin/kill # The package does not depend on procps.

# start_peer PROGRAM: it scans, so that all hooks in the kernel are those of the unit.
start_peer() {
	systemd-run --quiet --collect --unit peer -p NetworkNamespacePath=/run/netns/peer "$1" agent --node peer --capture scan \
		--map flows=/sys/fs/bpf/peer --join lb-1.example,lb-2.example --http unix:/run/peer.sock --state-dir /var/lib/peer
}
# install_package FILE leaves dpkg's output and exit code in install.out, and the earlier agent's PID in $agent.
install_package() {
	agent=$(unit MainPID)
	dpkg -i "$1" </dev/null >install.out 2>&1
	echo "exit $?" >>install.out
}
# outcome prints in one line what install_package has done to the agent, and what it has said.
outcome() {
	if [ "$(unit MainPID)" = "$agent" ]; then echo -n 'kept '; else echo -n 'restarted '; fi
	echo "$(unit ActiveState): $(tr '\n' ' ' <install.out)"
}
drop_in() {
	mkdir -p /etc/systemd/system/mapgossip.service.d
	printf '%s\n' '[Service]' "$@" >/etc/systemd/system/mapgossip.service.d/test.conf
	systemctl daemon-reload
}
hooks() { echo "$(find /sys/fs/bpf/mapgossip -name 'capture_*' 2>/dev/null | wc -l) pinned, $(bpftool link show | grep -c ': tracing') attached"; }
version_of_entry() { mapgossip get flows 07000000 | grep ^version; }
write_8() { bpftool map update pinned "/sys/fs/bpf/$1" key 8 0 0 0 value "$2" 0 0 0 0 0 0 0; }
values_of_8() { for map in flows peer; do bpftool map lookup pinned /sys/fs/bpf/$map key 8 0 0 0 | grep -o 'value: ..'; done | xargs; }
in_sync() { mapgossip status --members 2 --wait 5m >/dev/null && echo yes; }

install_package mapgossip.deb
expect 'the package starts nothing' '^kept inactive: .*exit 0' outcome
systemctl start mapgossip
expect 'without a key, the agent exits with 2' '^2$' unit ExecMainStatus
mapgossip keygen >/etc/mapgossip/keyring
systemctl enable --now mapgossip
start_peer /usr/bin/mapgossip
expect 'with a key, the defaults of the package form a cluster' '^yes$' in_sync
expect 'which encrypts' '^traffic +encrypted' mapgossip status --wide
expect 'and the hooks are pinned' '^1 pinned, [1-9]' hooks
write flows 7
expect 'a write reaches the other member' '07 00 00 00' bpftool map dump pinned /sys/fs/bpf/peer
systemctl reload mapgossip
expect 'a reload needs no kill program' 'configuration reloaded' said
entry=$(version_of_entry) files=$(sha256sum /etc/mapgossip/*)

systemctl stop mapgossip
expect 'the hooks outlive a stop' '^1 pinned, [1-9]' hooks
write_8 flows 1
mapgossip scan flows --http unix:/run/peer.sock >/dev/null # No scan then dates the next write before the last one.
write_8 peer 2
expect 'the other member has a later write' '^08000000 .*0200000000000000' mapgossip dump flows --http unix:/run/peer.sock
systemctl start mapgossip
expect 'the agent returns' '^yes$' in_sync
expect 'and the write of its downtime has kept its time' '^value: 02 value: 02$' values_of_8

install_package mapgossip.deb
expect 'an upgrade restarts the agent' '^restarted active: .*exit 0' outcome
expect 'which knows its entries' "^$entry\$" version_of_entry
expect 'and has its configuration and keys' '^same$' bash -c "[ '$files' = \"\$(sha256sum /etc/mapgossip/*)\" ] && echo same"
expect 'and its check leaves nothing behind' '^0$' bash -c '{ find /run -name "mapgossip-check*"; systemctl list-units --all --no-legend "mapgossip-*"; } | wc -l'

cp /etc/mapgossip/agent.yaml packaged.yaml
setting capture-pins '""'
systemctl restart mapgossip
expect 'the file turns pins off, and the old ones are removed' '^0 pinned, [1-9]' hooks
systemctl stop mapgossip
expect 'then no hook outlives a stop' '^0 pinned, 0 attached$' hooks
cp packaged.yaml /etc/mapgossip/agent.yaml
drop_in ReadWritePaths= ReadOnlyPaths=/sys/fs/bpf
systemctl start mapgossip
expect 'where it cannot pin, the agent says so' 'the hooks are not pinned.*read-only' said
expect 'and has hooks all the same' '^0 pinned, [1-9]' hooks
drop_in
systemctl restart mapgossip
expect 'it pins again when it can' '^1 pinned, [1-9]' hooks
drop_in Environment=MAPGOSSIP_CAPTURE=scan
systemctl restart mapgossip
expect 'an agent that scans starts' 'capture +scan' mapgossip status
expect 'and removes the pinned hooks' '^0 pinned, 0 attached$' hooks
drop_in
systemctl restart mapgossip
expect 'the hooks are back' '^1 pinned, [1-9]' hooks

bpftool map create /sys/fs/bpf/mapgossip/tally_1_0000000000000001_0x8 type hash key 4 value 16 entries 8 name notes
dpkg -r mapgossip >/dev/null
expect 'a removal stops the agent' '^inactive$' unit ActiveState
expect 'and its hooks' '^0 pinned, 0 attached$' hooks
expect 'and keeps what counters need' '^tally_1_0000000000000001_0x8$' bash -c 'echo $(ls /sys/fs/bpf/mapgossip)'
install_package mapgossip.deb
systemctl enable --now mapgossip
expect 'installed again, it knows its entries' "^$entry\$" version_of_entry
expect 'and has its configuration and keys still' '^same$' bash -c "[ '$files' = \"\$(sha256sum /etc/mapgossip/*)\" ] && echo same"

install_package older.deb
expect 'a downgrade restarts the agent' '^restarted active: .*exit 0' outcome
expect 'and leaves no pins, which that agent would not read' '^0 pinned, [1-9]' hooks
chmod 644 /etc/mapgossip/keyring
install_package mapgossip.deb
expect 'an upgrade keeps the old agent if every user can read its key' '^kept active: .*NOT restarted.*chmod.*exit 0' outcome
chmod 600 /etc/mapgossip/keyring
install_package mapgossip.deb
expect 'and restarts it once the key is private' '^restarted active: .*exit 0' outcome
expect 'the agent is a member again' '^yes$' in_sync
mapgossip leave >/dev/null
expect 'leave ends the agent' '^inactive$' unit ActiveState
expect 'and removes its hooks' '^0 pinned, 0 attached$' hooks
systemctl stop peer
dpkg -P mapgossip >/dev/null
expect 'a purge leaves the keys and nothing else' '^/etc/mapgossip/keyring$' \
	bash -c 'echo $(find /etc/mapgossip /var/lib/mapgossip /usr/bin/mapgossip /usr/lib/systemd/system/mapgossip.service -type f 2>/dev/null)'

rm -r /etc/mapgossip /var/lib/peer
install_package older.deb
sed -i /^keyring:/d /etc/mapgossip/agent.yaml
systemctl enable --now mapgossip
start_peer /root/older/usr/bin/mapgossip
expect 'release 0.8.0 forms a cluster without a key' '^yes$' in_sync
entry=$(version_of_entry)
install_package mapgossip.deb
expect 'an upgrade keeps an agent that has no key' '^kept active: .*NOT restarted.*keygen.*MAPGOSSIP_INSECURE=true.*exit 0' outcome
mapgossip keygen >/etc/mapgossip/keyring
install_package mapgossip.deb
expect 'and an unencrypted agent that would find one' '^kept active: .*NOT restarted.*would find a key.*exit 0' outcome
expect 'the old agent still answers on its socket' '^yes$' in_sync
echo MAPGOSSIP_INSECURE=true >/etc/mapgossip/mapgossip.env
install_package mapgossip.deb
expect 'with MAPGOSSIP_INSECURE in mapgossip.env, it restarts the agent' '^restarted active: .*exit 0' outcome
expect 'which is in sync with release 0.8.0' '^yes$' in_sync
expect 'and knows the entries of that release' "^$entry\$" version_of_entry
expect 'and pins its hooks with the older agent.yaml' '^1 pinned, [1-9]' hooks
rm /etc/mapgossip/mapgossip.env
drop_in ExecStart= 'ExecStart=/usr/bin/mapgossip agent --config /etc/mapgossip/agent.yaml --insecure' 'ExecStopPost=+/bin/sh -c "echo stop >>/root/stops"'
install_package mapgossip.deb
expect 'a flag in a drop-in counts, too' '^restarted active: .*exit 0' outcome
expect 'and the check runs no other command of the drop-in' '^1$' grep -c . stops

drop_in 'Environment=MAPGOSSIP_HTTP='
systemctl stop peer
systemctl restart mapgossip
start_peer /usr/bin/mapgossip
expect 'the second pass brings the key' 'in sync, with 1 other member$' unit StatusText
install_package mapgossip.deb
expect 'an upgrade also restarts an encrypted agent without HTTP' '^restarted active: .*exit 0' outcome

systemctl stop peer
drop_in
dpkg -P mapgossip >/dev/null
ip netns delete peer
hash -r # host.sh installs the program at another path.
journalctl --quiet --rotate --vacuum-time=1s # The steps of host.sh must not find these lines.
