program: Katran, an L4 load balancer
source: github.com/facebookincubator/katran, katran/lib/bpf/balancer.bpf.c, balancer_structs.h, balancer_maps.h
versions: of August 2026, commit 19f08fe
checked: ran with packets, between two hosts of different uptimes, and with a map for each core and global_lru_maps
notes: |
  'mapgossip suggest' finds the fields. It cannot know this:
  A connection refers to its server by a number that each Katran gives out in the order in which servers are added. Pass
  the same changes to all hosts in the same order, or give all members these fields, which take the place of the profile's:
    value[0:4]: number in name:reals by value[0:17]
    value[8:16]: time
  Otherwise connections go to a wrong server after a failover.
  With target: name:lru_mapping/*, each core's map gets the connections of all hosts, and needs room for them. To avoid that, add
  into: name:global_lru_maps/*. That takes GLOBAL_LRU_LOOKUP in balancer.bpf.c, and VIPs with the flag F_GLOBAL_LRU (64).
maps:
  - &flows
    name: lru_mapping
    key_bytes: 40
    value_bytes: 16
    members: {value.atime: "value[8:16]"}
    fields: {value.atime: time}
    options: {refresh: 7s}
  - {<<: *flows, name: katran_lru*}
  - {<<: *flows, name: fallback_cache}
