# The same file serves each host, with the agent and with 'quota -embed'.
join: [192.0.2.1, 192.0.2.2]
state-dir: /var/lib/mapgossip
# The loader asks the agent here whether the maps are filled. Only root may read or write entries.
http: 127.0.0.1:7947
operator: root
# On a real network, encrypt. 'mapgossip keygen' prints the content of this file.
#keyring: /etc/mapgossip/keyring
maps:
  - target: /sys/fs/bpf/quota/settings
  - target: /sys/fs/bpf/quota/rules
    key: ipv4
  - target: /sys/fs/bpf/quota/clients
    key: ipv4
    fields:
      value.packets: count up
      value.dropped: count up
