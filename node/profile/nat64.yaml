program: nat64 of bpf-examples
source: github.com/xdp-project/bpf-examples, nat64-bpf/nat64.h, nat64_kern.c
versions: of July 2026, commit 659ce29
checked: ran with packets, between two hosts of different uptimes
notes: |
  The maps are not pinned: name them as name:v6_state_map and name:v4_reversemap. Replicate both.
  Only one host at a time may translate (active and passive): each host gives out IPv4 addresses on its own.
  After a failover, known clients go on. New clients lose packets until the host has passed the addresses that are taken. To prevent that, pin the
  program's map .bss, which has the next address to give out, and replicate it, too. Both programs then need the same options, and the agents --scan-interval 1s.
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
