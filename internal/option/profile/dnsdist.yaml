program: dnsdist, blocked clients
source: github.com/PowerDNS/pdns, pdns/bpf-filter.cc
versions: 1.7.0 to 2.0.0
checked: read in 1.7.0, 1.7.3, 1.8.0, 1.9.0, 1.9.10 and 2.0.0; Debian's 1.7.3 answered queries on two emulated hosts
notes: |
  'mapgossip suggest' finds the fields. It cannot know this:
  Give each map a path in newBPFFilter, such as pinnedPath='/sys/fs/bpf/dnsdist/addr-v4'.
  The host that blocked a client also unblocks it. If it dies before, unblock the client by hand:
  mapgossip delete addr-v4 192.0.2.1. That needs the profile, or key: ipv4-host-order.
suggest: mention
maps:
  - &blocked
    name: addr-v4
    key_bytes: 4
    members: {value.counter: "value[0:8]"}
    fields: {value.counter: local}
    options: {key: ipv4-host-order}
    put:
      default: {8: "0x0000000000000000"}  # The value is only a counter. With external=true, an action follows it.
      example: 0x00000000000000000100000000000000 drops the client's queries
  - {<<: *blocked, name: addr-v6, key_bytes: 16, options: {key: ipv6}}
  - {<<: *blocked, name: qnames, key_bytes: 0, options: null, put: {}}
