#!/usr/bin/env bash
# proxy.sh MAPGOSSIP MAP SETTINGS SETUP READING WRITING CLIENT gives lb-1 an agent and both proxies,
# with these blocks of docs/http.md. The host lb-2 is their client. It runs in the repository's root.
. examples/cluster/hosts.sh
map=$2 settings=$3 setup=$4 reading=$5 writing=$6 client=$7
add_host 1
add_host 2

printf '#include <linux/bpf.h>\n#include <bpf/bpf_helpers.h>\n%s\nSEC("xdp") int pass(void *packet) { return XDP_PASS; }\n' "$map" |
	clang -O2 -g -target bpf -I "/usr/include/$(uname -m)-linux-gnu" -x c -c - -o /run/rules.o
echo "$settings" >/run/agent.yaml
on lb-1 "bpftool prog load /run/rules.o /sys/fs/bpf/pass pinmaps /sys/fs/bpf
	(umask 077; mapgossip keygen >/run/proxy.key)
	mapgossip agent --config /run/agent.yaml --bind 192.0.2.1 --keyring /run/proxy.key --state-dir /run/proxy.state &
	echo \$! >/run/agent.pid" >/run/agent.log 2>&1
on lb-1 "mapgossip status --wait 5m" >/run/status.log

# The host gets the machine's nginx.conf, but none of its sites.
mkdir -p /run/nginx/conf.d
cp /etc/nginx/{nginx.conf,mime.types} /run/nginx
on lb-1 "mount --bind /run/nginx /etc/nginx; mount -t tmpfs tmpfs /var/log; mkdir /var/log/nginx /var/lib/nginx
	ln -s /run/nginx.log /var/log/nginx/error.log"

# typing HOST LINES PASSWORD... runs commands without a terminal, so that they read passwords from stdin.
typing() { on "$1" "cd /run; setsid --wait bash -e -c ${2@Q}" < <(printf '%s\n' "${@:3}"); }

# Each command gets its own input, because the first would read ahead.
typing lb-1 "htpasswd() { printf '%s\n' \"\$3-secret\"{,} | command htpasswd \"\$@\"; }; $setup" >/run/setup.log 2>&1
for file in "$reading" "$writing"; do
	path=$(sed -n '1s/^# //p' <<<"$file")
	on lb-1 "cat >$path" <<<"$file"
done
on lb-1 nginx
cp /run/nginx/mapgossip/cert.pem /run

# The guide's client writes one entry, and then watches.
typing lb-2 "${client%curl *}" deployer-secret >/run/put.log 2>&1
grep -q '"added": 1' /run/put.log
typing lb-2 "curl ${client##*curl }" alice-secret >/run/watch-8443.log 2>&1 &

# ask USER PORT PATH ARGUMENT... is curl on lb-2.
ask() {
	local arguments=(-sS --cacert /run/cert.pem --path-as-is -u "$1" "https://192.0.2.1:$2$3" "${@:4}")
	on lb-2 "curl ${arguments[*]@Q}"
}

# want STATUS USER PORT PATH ARGUMENT... demands that status.
want() {
	local got
	got=$(ask "${@:2}" -o /run/answer.log -w '%{http_code}')
	[ "$got" != "$1" ] || return 0
	echo "${*:2}: status $got, want $1" >&2
	return 1
}

reader=(alice:alice-secret 8443)
writer=(deployer:deployer-secret 8444)
rules=/v1/maps/rules

# A proxy that buffers would hold these few bytes back for longer than await waits.
ask "${writer[@]}" "$rules/watch?typed=1&present=1" -N >/run/watch-8444.log 2>&1 &
for log in /run/watch-{8443,8444}.log; do
	await grep -q '^event: listed' "$log"
	grep -q '"key":"203.0.113.7".*"DROP"' "$log"
done
want 200 "${writer[@]}" $rules/delete -d '{"key": "203.0.113.7"}'
for log in /run/watch-{8443,8444}.log; do await grep -q '"key":"203.0.113.7".*"deleted":true' "$log"; done

# The body is larger than nginx's default limit.
for n in {1..100}; do printf '{"key": "198.51.100.%d", "value": {"port": 443}}%20000s\n' "$n" ''; done >/run/rules.json
want 200 "${writer[@]}" "$rules/load?typed=1&wait=1m" --data-binary @/run/rules.json
grep -q '"added": 100' /run/answer.log

# check_proxy USER PORT checks what both proxies have in common.
check_proxy() {
	local path
	for path in / /metrics /v1/status $rules/entries/198.51.100.1 $rules/entries; do
		want 200 "$@" "$path"
		want 401 "${1%:*}:wrong" "$2" "$path"
	done
	for path in /debug/pprof/{,heap,cmdline} /%64ebug/pprof/heap //debug/pprof/heap /v1/../debug/pprof/heap; do
		want 403 "$@" "$path"
	done
	for path in /{v1,debug}/{leave,sync,roles/standby,keys/install,members/lb-9/remove,maps/rules/scan} $rules/put/../../../leave; do
		want 403 "$@" "$path" -X POST
	done
}
check_proxy "${reader[@]}"
check_proxy "${writer[@]}"

entry='{"key": "198.51.100.1", "value": {"port": 80}}'
for write in put delete 'load?typed=1'; do
	want 403 "${reader[@]}" "$rules/$write" -d "$entry"
	want 401 "${reader[0]}" 8444 "$rules/$write" -d "$entry"
	want 401 : 8444 "$rules/$write" -d "$entry"
	# A foreign page cannot use a password that the browser has saved.
	want 403 "${writer[@]}" "$rules/$write" -d "$entry" -H 'Origin: https://example.org'
done
want 200 "${reader[@]}" "$rules/entries/198.51.100.1?typed=1"
jq -e '.value.port == 443' /run/answer.log
on lb-1 "mapgossip status --wait 5m" >/run/status.log

# A proxy whose user is no operator gets the status and the metrics, but no entry and no write.
sed -i '/^operator:/d' /run/agent.yaml
kill -HUP "$(</run/agent.pid)"
await want 403 "${reader[@]}" $rules/entries 2>/dev/null
grep -q -- '--operator www-data' /run/answer.log
want 403 "${writer[@]}" $rules/put -d "$entry"
for path in / /metrics /v1/status; do want 200 "${reader[@]}" "$path"; done

# restart_nginx ends all workers, because after a reload an old one may still take a request.
restart_nginx() {
	on lb-1 "nginx -s stop"
	await on lb-1 "test ! -e /run/nginx.pid"
	on lb-1 nginx
}
echo 'operator: [www-data]' >>/run/agent.yaml
kill -HUP "$(</run/agent.pid)"
await want 200 "${reader[@]}" $rules/entries 2>/dev/null

# A load arrives although the agent does not read it for longer than nginx's default, which is 1 s
# here. The body is larger than the buffers of the sockets.
echo 'proxy_send_timeout 1s;' >/run/nginx/conf.d/default-timeout.conf
restart_nginx
for n in {1..100}; do printf '{"key": "198.51.100.%d", "value": {"port": 80}}%200000s\n' "$n" ''; done >/run/rules.json
kill -STOP "$(</run/agent.pid)"
(sleep 4; kill -CONT "$(</run/agent.pid)") &
want 200 "${writer[@]}" "$rules/load?typed=1&wait=1m" --data-binary @/run/rules.json

# A timeout of nginx is no 504, which would say that the write was made.
sed -i 's/21m/1s/' /run/nginx/conf.d/mapgossip-write.conf
restart_nginx
kill -STOP "$(</run/agent.pid)"
want 502 "${writer[@]}" $rules/put -d "$entry"
kill -CONT "$(</run/agent.pid)"
