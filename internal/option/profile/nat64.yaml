program: nat64 of bpf-examples
source: github.com/xdp-project/bpf-examples, nat64-bpf/nat64.h, nat64_kern.c
versions: of July 2026, commit 659ce29
checked: ran with packets, between two hosts of different uptimes
notes: |
  Use 'mapgossip suggest --program nat64_ingress' instead: it also finds the next address to give out, which is in the map .bss.
  With this profile, replicate name:v6_state_map and name:v4_reversemap. After a failover, new clients then lose packets until the
  host has passed the addresses that are taken. Either way, only one host at a time may translate.
suggest: mention
maps:
  - name: v6_state_map
    key_bytes: 16
    value_bytes: 16
    members:
      value.last_seen: value[0:8]
    fields:
      value.last_seen: time
    options:
      refresh: 5m
  - name: v4_reversemap
    key_bytes: 4
    value_bytes: 16
