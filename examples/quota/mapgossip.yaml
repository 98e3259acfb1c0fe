# The same file serves each host, with the agent and with 'quota -embed'.
join: [192.0.2.1, 192.0.2.2]
state-dir: /var/lib/mapgossip
# The loader asks the agent here whether the maps are filled. Only root may read or write entries.
http: 127.0.0.1:7947
operator: root
# On a real network, encrypt. 'mapgossip keygen' prints the content of this file.
#keyring: /etc/mapgossip/keyring
# With convert, the entries and the sums outlive a change of a struct.
maps:
  - target: /sys/fs/bpf/quota/settings
    convert: on
  - target: /sys/fs/bpf/quota/rules
    key: ipv4
    convert: on
  - target: /sys/fs/bpf/quota/clients
    key: ipv4
    convert: on
    loader: fresh # The loader never copies counters into a new map.
    fields:
      value.packets: count up
      value.dropped: count up
