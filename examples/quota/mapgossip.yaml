# The same file serves each host, with the agent and with 'quota -embed'.
join: [192.0.2.1, 192.0.2.2]
# 'quota -embed' has no default for these two. 'mapgossip keygen' prints the content of the keyring.
keyring: /etc/mapgossip/keyring
state-dir: /var/lib/mapgossip
# The loader asks the agent here whether the maps are filled. Only root may read or write entries.
http: 127.0.0.1:7947
maps:
  - target: /sys/fs/bpf/quota/settings
  - target: /sys/fs/bpf/quota/rules
    key: ipv4
  - target: /sys/fs/bpf/quota/clients
    key: ipv4
    loader: fresh # The loader never copies counters into a new map.
    fields:
      value.packets: count up
      value.dropped: count up
