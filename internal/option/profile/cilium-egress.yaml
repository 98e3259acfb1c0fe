program: Cilium, connections through an egress gateway
source: github.com/cilium/cilium, bpf/lib/conntrack.h, nat.h
versions: 1.16 to 1.20.0-dev of March 2026
checked: real agents of commit 27f8d7d006 kept TCP and UDP connections, IPv4 and IPv6. In development versions from 1.16 on, only the connection's value was read
notes: |
  Give the gateway nodes the three maps of each address family, by their pins in tc/globals of the BPF file system.
  Name the egress addresses in the SNAT map: 'only: value[32:36]=192.0.2.7', or 'only: value[32:48]=2001:db8::7'.
  They must move in a failover: never name a node's own address. The agent moves neither the address nor the policy's gateway.
  Keep the pods that the policy selects off the gateways: Cilium allocates their ports again in a move, and 'mapgossip rehearse' detects only those on the standby.
  For IPv6, the policy names an interface. Remove the address from the old gateway only after the policy has changed.
  Give the gateways equal map sizes (bpf-ct-global-tcp-max, bpf-ct-global-any-max, bpf-nat-global-max), and set conntrack-gc-max-interval.
  If bpf-ct-timeout-regular-tcp is above 8000s, set it as idle-timeout of cilium_ct4_global and cilium_ct6_global.
  With bpfClockProbe, Cilium counts jiffies: repeat each 'time s' field under fields, such as 'value[32:36]: time jiffies/256 deadline'.
local: [cilium_*, cilium_snat_v4_, cilium_snat_v6_, ipv6_nat_entry_, .rodata*, .data*, .bss]    # cut names: scratch space without a pin
suggest: ask
maps:
  - name: cilium_snat_v4_external
    key_bytes: 14
    value_bytes: 40
    fields:
      key[0:14]: same
      value[0:8]: time s    # created
      value[8:16]: same     # needs_ct
      value[32:38]: same    # the new address and port
    needs:
      only:
        example: value[32:36]=192.0.2.7
        why: &why the map also has the node's own connections, and only those of your egress addresses may be shared
    options:
      deletes: newest
      refresh: 10s
      keeps: |-    # the element for replies, and the connection
        cilium_snat_v4_external=value[32:36]+key[0:4]+value[36:38]+key[8:10]+key[12:13]+0x01
        cilium_ct4_global=key[4:8]+key[0:4]+key[8:13]+0x00
        cilium_ct_any4_global=key[4:8]+key[0:4]+key[8:13]+0x00
  - &v4
    name: cilium_ct_any4_global
    key_bytes: 14
    value_bytes: 56
    fields: &connection
      key[0:14]: same
      value[0:16]: local confirmed     # of services only; counters before 1.16
      value[16:32]: local confirmed    # packets, bytes
      value[32:36]: time s deadline    # lifetime
      value[36:38]: same               # flags
      value[38:40]: local confirmed    # this node's number of a service
      value[40:42]: local confirmed    # of services only; an interface index before 1.18
      value[42:48]: same               # TCP flags, security identity
      value[48:52]: time s             # last_tx_report
      value[52:56]: time s             # last_rx_report
    options: &options4
      only: kept
      deletes: newest
      refresh: 10s
      keeps: cilium_snat_v4_external=key[4:8]+key[0:4]+key[8:14]
  - <<: *v4
    name: cilium_ct4_global
    options: {<<: *options4, idle-timeout: 8000s}    # the other two maps inherit it

  - name: cilium_snat_v6_external
    key_bytes: 38
    value_bytes: 56
    fields:
      key[0:38]: same
      value[0:8]: time s
      value[8:16]: same
      value[32:50]: same
    needs:
      only:
        example: value[32:48]=2001:db8::7
        why: *why
    options:
      deletes: newest
      refresh: 10s
      keeps: |-
        cilium_snat_v6_external=value[32:48]+key[0:16]+value[48:50]+key[32:34]+key[36:37]+0x01
        cilium_ct6_global=key[16:32]+key[0:16]+key[32:37]+0x00
        cilium_ct_any6_global=key[16:32]+key[0:16]+key[32:37]+0x00
  - &v6
    name: cilium_ct_any6_global
    key_bytes: 38
    value_bytes: 56
    fields:
      <<: *connection
      key[14:38]: same
    options: &options6
      <<: *options4
      keeps: cilium_snat_v6_external=key[16:32]+key[0:16]+key[32:38]
  - <<: *v6
    name: cilium_ct6_global
    options: {<<: *options6, idle-timeout: 8000s}
