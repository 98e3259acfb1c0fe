#!/usr/bin/env bash
# quickstart.sh MAPGOSSIP [PROMPT COMMAND]... runs the commands of docs/quickstart.md on two hosts that
# begin without /etc/mapgossip. It runs in the repository's root.
. examples/cluster/hosts.sh
shift

for n in 1 2; do
	add_host $n
	mkdir /run/lb-$n
	cp /etc/passwd /etc/group /run/lb-$n
	on lb-$n "mount --bind /run/lb-$n /etc"
done

# The hosts have no sshd, so this scp copies into the directory that lb-2 has as /etc.
cat >/run/bin/scp <<'END'
#!/usr/bin/env bash
destination=${*: -1}
exec cp "${@:1:$#-1}" "/run/lb-2/${destination#192.0.2.2:/etc/}"
END
chmod +x /run/bin/scp

while (($#)); do
	for host in ${1/both/lb-1 lb-2}; do on "$host" "${2//mapgossip.log/$host.log}"; done
	shift 2
done
