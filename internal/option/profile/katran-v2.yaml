program: Katran, an L4 load balancer
source: github.com/facebookincubator/katran, katran/lib/bpf/balancer.bpf.c, balancer_structs.h, balancer_maps.h
versions: of August 2026, commit 19f08fe
checked: its BPF program ran with packets, on two hosts whose servers had different numbers. Its daemon was only read
notes: |
  Hosts may add their servers in any order. The agent reads the map reals: beside the target if that is a pin, or else by its name.
  All members need this profile: they do not exchange the map with members that have the profile katran.
  With target: name:lru_mapping/*, each core's map gets the connections of all hosts, and needs capacity for them. To avoid that, add
  into: name:global_lru_maps/*. That takes GLOBAL_LRU_LOOKUP in balancer.bpf.c, and VIPs with the flag F_GLOBAL_LRU (64).
  With into, globalLruSize (default 100,000) limits the connections of the whole cluster: set it to LruSize times the number of hosts.
local: [ch_rings, ctl_array, "*stats", "*stats_map", global_lru_maps, fallback_glru, vip_to_down_reals_map]
maps:
  - &flows
    name: lru_mapping
    key_bytes: 40
    value_bytes: 16
    tables: [{name: reals, key_bytes: 4, value_bytes: 20}]
    members:
      value.pos: value[0:4]
      value.atime: value[8:16]
    fields:
      value.pos: number in reals by value[0:17]    # address and flags
      value.atime: time
    options:
      refresh: 7s
      inner: same    # Katran has a map for each core, so all inner maps become one. Maps that differ would each need an item
  - {<<: *flows, name: katran_lru*}
  - {<<: *flows, name: fallback_cache}
