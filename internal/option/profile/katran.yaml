program: Katran, if all hosts add their servers in the same order
source: github.com/facebookincubator/katran, katran/lib/bpf/balancer.bpf.c, balancer_structs.h, balancer_maps.h
versions: of August 2026, commit 19f08fe
checked: ran with packets, between two hosts of different uptimes, and with a map for each core and global_lru_maps
notes: |
  Use katran-v2 for a new cluster. This profile is for clusters that already use it: members exchange a map only if they have the same profile.
  It copies the numbers of servers, so pass the same changes to all hosts in the same order. Otherwise connections go to a wrong server after a failover.
  With target: name:lru_mapping/*, each core's map gets the connections of all hosts, and needs room for them. To avoid that, add
  into: name:global_lru_maps/*. That takes GLOBAL_LRU_LOOKUP in balancer.bpf.c, and VIPs with the flag F_GLOBAL_LRU (64).
  With into, globalLruSize (default 100,000) limits the connections of the whole cluster: set it to LruSize times the number of hosts.
suggest: never
maps:
  - &flows
    name: lru_mapping
    key_bytes: 40
    value_bytes: 16
    members: {value.atime: "value[8:16]"}
    fields: {value.atime: time}
    options:
      refresh: 7s
      inner: same    # Katran has a map for each core, so all inner maps become one. Maps that differ would each need an item
  - {<<: *flows, name: katran_lru*}
  - {<<: *flows, name: fallback_cache}
