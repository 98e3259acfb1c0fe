# shellcheck shell=bash
# The hosts of docs/blocklist.md, and what must hold after each section of the page. TestBlocklistPage appends the page's
# steps, and runs the result in the repository's root. The arguments are the path of mapgossip and an empty directory.
. examples/cluster/hosts.sh
LAB=$2
export PATH=/usr/local/sbin:$PATH
trap '[ $? = 0 ] || tail -n 30 "$LAB"/*/var/log/*.log; end_processes' EXIT

# step HOST COMMAND LINE... runs a command of the page, which must print these lines.
step() {
	local line status=0
	echo "$1# $2"
	on "$1" "$2" >"$LAB/output" 2>&1 || status=$?
	cat "$LAB/output"
	[ $status = 0 ]
	for line in "${@:3}"; do grep -qxF "$line" "$LAB/output" || { echo "the page shows: $line"; exit 1; }; done
}

# The hosts have no init system, so this function starts what the units would.
systemctl() {
	case ${!#} in
	mapgossip)
		mapgossip agent --config /etc/mapgossip/agent.yaml >/var/log/mapgossip.log 2>&1 &
		echo $! >/run/mapgossip/pid
		await test -S /run/mapgossip/http.sock ;;
	fail2ban) fail2ban-client start ;;
	daemon-reload) ;;
	xdp-filter)
		local key=ExecStart
		[ "$1" != stop ] || key=ExecStop
		sh -c "$(sed -n "s/^$key=//p" /etc/systemd/system/xdp-filter.service)" ;;
	blocklist@*.timer) sh -c "$(sed -n "s/%i/$(basename "${!#}" .timer | cut -d@ -f2)/; s/^ExecStart=//p" /etc/systemd/system/blocklist@.service)" ;;
	*) return 1 ;;
	esac
}
export -f systemctl await

# The clients live beside the switch.
for client in 5 7 8 21 22 23 99; do ip address add 203.0.113.$client/32 dev switch; done
ip route add 192.0.2.0/24 dev switch

# Each host runs its own fail2ban, so it has its own /etc, /run and /var.
for n in 1 2; do
	host=lb-$n root=$LAB/lb-$n
	mkdir -p "$root"/{run/{mapgossip,fail2ban},var/{log,backups,lib/fail2ban},usr/local/sbin,etc/systemd/system}
	ln -s /run "$root/var/run"
	cp -a /run/bin "$root/run"
	cp -a /etc/{mapgossip,fail2ban,alternatives,passwd,group,ld.so.cache} "$root/etc"
	rm -f "$root"/etc/fail2ban/{*.local,jail.d/*,fail2ban.d/*}
	printf '[sshd]\nenabled = true\nbackend = polling\nusedns = no\nignoreself = false\nbantime = 1h\nlogpath = /var/log/auth.log\n' >"$root/etc/fail2ban/jail.d/sshd.conf"
	echo "127.0.0.1 localhost $host" >"$root/etc/hosts"
	echo started >"$root/var/log/auth.log"
	add_host $n
	on $host "for dir in usr/local/sbin etc run var; do mount -n --bind $root/\$dir /\$dir; done
		ip route add 203.0.113.0/24 dev eth0"
done
printf '; a feed\r\n203.0.113.7 ; scanner\r\n203.0.113.8/32\r\n192.0.2.2\r\n198.51.100.7\r\n2001:db8::7\r\n' >"$LAB/feed"

answers() { ping -n -c 1 -W 1 -I "$2" "192.0.2.${1#lb-}" >/dev/null; }
lists() { on "$1" "xdp-filter status" | grep -wF "$2" >/dev/null; }
drops() { lists "$@" && ! answers "$@"; }

# both CHECK ADDRESS... waits until the check holds for each address on each host.
both() {
	local host address
	for host in lb-1 lb-2; do for address in "${@:2}"; do await "$1" $host "$address"; done; done
}

# failed_logins HOST ADDRESS... logs what sshd would.
failed_logins() {
	local address
	for address in "${@:2}"; do
		on "$1" "for try in 1 2 3 4 5; do
			echo \"\$(LC_ALL=C date '+%b %e %T') $1 sshd[\$RANDOM]: Failed password for root from $address port 4000\$try ssh2\"
		done >>/var/log/auth.log"
	done
}

# expired_beside_timers runs what the timers would, and checks that an address is gone.
expired_beside_timers() { on lb-1 'blocklist-feed; blocklist-renew' >/dev/null && ! lists "$@"; }

stop_agent() { on "$1" 'kill $(cat /run/mapgossip/pid)'; await on "$1" '! test -S /run/mapgossip/http.sock'; }

# bad_day TEXT: the feed has that text. The script must fail, and must still renew 203.0.113.7.
bad_day() {
	local before
	before=$(on lb-1 'mapgossip get filter_ipv4 203.0.113.7 -o json')
	cp "$LAB/feed" "$LAB/good"
	printf %b "$1" >"$LAB/feed"
	step lb-1 '! blocklist-feed'
	mv "$LAB/good" "$LAB/feed"
	[ "$(on lb-1 'mapgossip get filter_ipv4 203.0.113.7 -o json')" != "$before" ]
	both answers 203.0.113.99
	both drops 203.0.113.7
}

after() {
	case $1 in
	Install) ;; # This script has installed the program and the key.
	"Start the filter and the agents")
		both answers 203.0.113.{7,8,21,22,99}
		both drops 203.0.113.5
		echo "the filter of lb-1 stops, and starts with the bans from before and meanwhile"
		step lb-1 'systemctl stop xdp-filter'
		answers lb-1 203.0.113.5
		step lb-2 'mapgossip put filter_ipv4 203.0.113.99 1 --wait 30s'
		drops lb-2 203.0.113.5
		step lb-1 'systemctl start xdp-filter'
		drops lb-1 203.0.113.5
		drops lb-1 203.0.113.99
		step lb-2 'mapgossip delete filter_ipv4 203.0.113.99 --wait 30s'
		both answers 203.0.113.99 ;;
	"Load a feed from a timer")
		both drops 203.0.113.{7,8}
		both lists 2001:db8::7
		for text in '' '<html>Too many requests</html>' '203.0.113.7\n203.0.113.99\n203.0.113.8/2' '203.0.113.99\n1.2.3\n203.0.113.7\n'; do bad_day "$text"; done ;;
	"Add fail2ban on each host")
		failed_logins lb-1 192.0.2.2 198.51.100.7 203.0.113.21 2001:db8::21
		failed_logins lb-2 203.0.113.22
		both lists 203.0.113.{21,22} 2001:db8::21
		step lb-1 "systemctl start blocklist@feed.timer && blocklist-renew && mapgossip sync && ! mapgossip get filter_ipv4 192.0.2.2"
		step lb-1 'fail2ban-client get sshd banip | grep -qw 198.51.100.7 && ! mapgossip get filter_ipv4 198.51.100.7'
		both drops 203.0.113.{21,22}
		echo "a client fails to log in while the agent restarts"
		stop_agent lb-2
		failed_logins lb-2 203.0.113.23
		await on lb-2 'grep -q "Ban 203.0.113.23" /var/log/fail2ban.log'
		step lb-2 'systemctl start mapgossip'
		both drops 203.0.113.23
		step lb-2 'fail2ban-client unban 203.0.113.23 && mapgossip delete filter_ipv4 203.0.113.23 --wait 30s'
		echo "lb-1 reboots, and fail2ban is up before the filter and the agent"
		step lb-1 'fail2ban-client stop'
		stop_agent lb-1
		step lb-1 'xdp-filter unload eth0'
		drops lb-2 203.0.113.21
		step lb-1 'for unit in fail2ban xdp-filter mapgossip; do systemctl start $unit; done'
		both drops 203.0.113.{5,7,21,22} ;;
	"Lift a ban")
		step lb-2 blocklist-renew
		both answers 203.0.113.22 ;;
	"Back up")
		step lb-1 "xdp-filter ip 203.0.113.7 --mode src --remove; xdp-filter ip 203.0.113.21 --mode src --remove"
		both answers 203.0.113.{7,21} ;;
	"Restore")
		both drops 203.0.113.{7,21}
		both answers 203.0.113.99
		sed -i /203.0.113.8/d "$LAB/feed"
		echo "a ban in always-ban outlives a later one that was only put"
		step lb-2 'mapgossip put filter_ipv4 203.0.113.99 1 --wait 30s'
		for host in lb-1 lb-2; do on $host 'sed -i s/3h/10s/ /etc/mapgossip/agent.yaml; kill -HUP $(cat /run/mapgossip/pid)'; done
		both expired_beside_timers 203.0.113.{8,99}
		both drops 203.0.113.{5,7,21}
		echo "all sections hold" ;;
	*) echo "lab.sh has no check for the section $1"; exit 1 ;;
	esac
}
