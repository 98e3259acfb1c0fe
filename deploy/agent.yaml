# /etc/mapgossip/agent.yaml: the configuration of 'mapgossip agent'.
#
#   mapgossip agent --config /etc/mapgossip/agent.yaml --check    says whether it is right
#   systemctl reload mapgossip                                    puts maps, join, keyring, operator, http-host, on-event and log-level in force
#
# Each setting is a flag without its dashes, except that maps stands for --map.
# 'mapgossip agent --help' explains them, and 'mapgossip help options' the options of a map.
# What is commented out here has its default, unless the line above it says otherwise.

# What to replicate. The name is that of the map in the cluster, by default the last part of
# the path. All members must use the same one. A target /sys/fs/bpf/lb/* takes each map there.
maps:
  - target: /sys/fs/bpf/flows
#  - name: conntrack
#    target: /sys/fs/bpf/nat/conntrack
#    fields:             # what differs between hosts: time, interface, local or count. Default: nothing
#      key.ifindex: interface
#      value.last_seen: time
#      value.packets: local
#    types: /usr/lib/nat/nat.o    # has the names above, if the agent cannot read the map's types
#    direction: both     # send: never write this host's map; receive: never send its changes
#    events: all         # update: a delete here stays here; delete: an update here stays here
#    evict: local        # of an LRU map; delete: an eviction here deletes the key everywhere
#    deletes: newest     # only those of entries that this host wrote last count. Default: all
#    apply: now          # takeover: on 'mapgossip takeover', for pairs of which one host is active
#    percpu: same        # per-CPU maps need it. same: rules, which all CPUs have; any: connections
#    key: ipv4           # or ipv4-host-order, ipv6, prefix, port, port-host-order, mac, text. Default: none
#    loader: fresh       # counters of a new map begin at zero. copies: with the old numbers. Default: a guess
#    history: off        # keep nothing of what changes have replaced, so no undo. Default: on
#    idle-timeout: 30m   # the longest time for which your program keeps an idle connection. Default: off
#    refresh: 20s        # how often an element is sent if only its time and local fields change. Default: off
#    expire: 30m         # delete what no host has written or refreshed for this long. Default: never
#    keeps: reverse=value.address+value.port    # an element in use keeps this key of map reverse alive
#    into: /sys/fs/bpf/nat/others    # write remote entries into this fallback map of an LRU map
#    group: nat          # maps of a group refer to each other: the one referred to comes first
#    members: ["lb-*"]   # the node IDs of the members that should have this map; other members skip it. Default: all
#  - target: /sys/fs/bpf/filter/rules
#    convert: off        # your loader migrates the values when their struct changes. Default: on
#  - target: /sys/fs/bpf/nat/bindings
#    deletes: newest
#    timer: 5m           # for values with a bpf_timer: your program's longest idle time. Default: off
#  - target: /sys/fs/bpf/nat/reverse
#    free: /sys/fs/bpf/nat/ports=key.port    # the queue of free ports, and the port in an element
#  - target: /sys/fs/bpf/nat/translations
#    only: value.address=192.0.2.0/28    # the other elements are each host's own. Default: all are shared
#  - target: name:cpu_flows/*
#    inner: same         # all inner maps become one. If they differ, give each an item of its own instead
#  - target: name:qer_map
#    name: qer_map
#    profile: eupf       # the fields and options of a known program: 'mapgossip profiles' lists them
#  - target: /sys/fs/bpf/lb/*
#    exclude: ["*_stats"]    # pins that a pattern leaves out. Global variables of programs are left out anyway
#  - target: /sys/fs/bpf/filter/bans
#    writers: ["ctl-*"]  # the members whose changes count; the others act as with direction: receive. Default: all

# Maps of which each host needs only its own elements. 'mapgossip rehearse' does not ask about them.
#local: [/sys/fs/bpf/route_cache, "name:lb.bss"]

# Members to start from. A name stands for all its addresses. The same list suits all hosts.
join: [lb-1.example, lb-2.example]

# The host name, unless you give another identity.
#node: lb-1
#cluster: mapgossip

# Where this host is. A change crosses the link to another zone once.
#zone: east

# The same keys on all members: mapgossip keygen > /etc/mapgossip/keyring
keyring: /etc/mapgossip/keyring

# Permits a start without a key. Anyone who reaches the port can then read and write all maps.
#insecure: false

# Where to listen: an address, or an interface such as wg0. Default: all addresses.
#bind: 192.0.2.1:7946

# The address that other members dial, or an interface such as wg0, for which the agent then waits.
# Default: the address from which this host reaches the seeds.
#advertise: 192.0.2.1:7946

# Commands and the page. Whoever may open the socket is an operator: here, only root.
http: unix:/run/mapgossip/http.sock

# If http is a TCP port: who else may give commands and read maps, as USER or group:GROUP.
# Default: only root and the agent's user.
#operator: [alice, "group:netops"]

# If http is a TCP port: further names under which it answers reads, such as a DNS alias or a proxy's name.
# Default: none.
#http-host: [maps.example.org]

# /metrics, /healthz, /readyz and /fitz for Prometheus and probes on other hosts, and nothing else.
# Default: off.
metrics: :7948

#capture: auto
#scan-interval: 30s
#sync-interval: 10s
#max-clock-skew: 5s

#tombstone-min-age: 1h
#forget-after: 24h

# Where versions and deletes survive a restart.
state-dir: /var/lib/mapgossip

# Keeps capture going while the agent is down, so that an upgrade loses nothing. "" turns it off.
# Default: this directory under the systemd unit, if it is usable; off elsewhere.
#capture-pins: /sys/fs/bpf/mapgossip

# Runs when members join, leave, are lost or back, and when this host becomes fit or unfit to
# take over, as PROGRAM EVENT MEMBER... Default: none.
#on-event: /etc/mapgossip/on-event

#log-level: info
#log-format: text
