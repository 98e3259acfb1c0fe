program: Cilium, connections to services with direct server return (DSR)
source: github.com/cilium/cilium, bpf/lib/conntrack.h, lb.h
versions: 1.16 to 1.20.0-dev of March 2026
checked: real agents of commit 27f8d7d006 kept TCP and UDP connections, IPv4 and IPv6. In development versions from 1.16 on, only the connection's value was read
notes: |
  Give the maps to the nodes at which traffic enters, by their pins in tc/globals of the BPF file system.
  A connection then keeps its backend when its packets enter at another node. The affinity maps are for sessionAffinity.
  It does not help services with SNAT, so 'mapgossip rehearse' asks about the SNAT map. Maglev with stable backends needs no help.
  A NodePort has its node's address, so its entries wait on other nodes. Leave them out by the range of your
  load balancer addresses: 'only: key[13:14]=4 and key[0:4]=192.0.2.0/24', or 'only: key[37:38]=4 and key[0:16]=2001:db8::/64'.
  Set that on the maps of connections. The affinity maps follow: a node may lack the services outside the range.
  If you have raised bpf-ct-timeout-service-tcp or -any, set them as idle-timeout.
  With bpfClockProbe, Cilium counts jiffies: repeat each 'time s' field under fields, such as 'value[32:36]: time jiffies/256 deadline'.
local: ["!cilium_snat_v4_external", "!cilium_snat_v6_external", cilium_*, cilium_snat_v4_, cilium_snat_v6_, ipv6_nat_entry_, .rodata*, .data*, .bss]    # cut names: scratch space without a pin
suggest: ask
maps:
  - &v4
    name: cilium_ct4_global
    key_bytes: 14
    value_bytes: 56
    tables: &tables4
      - {name: cilium_lb4_backends_v3, key_bytes: 4, value_bytes: 12}
      - {name: cilium_lb4_services_v2, key_bytes: 12, value_bytes: 12}
    fields: &connection
      key[0:14]: same
      value[0:8]: local confirmed      # unused; a counter before 1.16
      # Address, port, protocol and cluster. State and zone differ between nodes.
      value[8:12]: number in cilium_lb4_backends_v3 by value[0:7]+value[8:10] when key[13:14]=4
      value[12:16]: same
      value[16:32]: local confirmed    # packets, bytes
      value[32:36]: time s deadline    # lifetime
      value[36:38]: same               # flags
      # Address, port, protocol and scope. Slot 0 is the service itself.
      value[38:40]: &service4 number in cilium_lb4_services_v2 at value[6:8] by key[0:6]+key[8:10] where key[6:8]=0
      value[40:42]: local confirmed    # unused in these elements; an interface index before 1.18
      value[42:48]: same               # TCP flags, security identity
      value[48:52]: time s             # last_tx_report
      value[52:56]: time s             # last_rx_report
    options: {only: "key[13:14]=4", idle-timeout: 8000s, refresh: 10s}    # 4: the choice of a backend
  - <<: *v4
    name: cilium_ct_any4_global
    options: {only: "key[13:14]=4", idle-timeout: 60s, refresh: 10s}
  - name: cilium_lb4_affinity
    key_bytes: 16
    value_bytes: 16
    tables: *tables4
    services: {maps: [cilium_ct4_global, cilium_ct_any4_global], address_bytes: 4}
    fields:
      key[0:8]: same
      key[8:10]: *service4
      value[0:8]: time s
      value[8:12]: number in cilium_lb4_backends_v3 by value[0:7]+value[8:10]
    options: {only: "key[10:11]=0", idle-timeout: 24h, refresh: 10s}    # 1: the client is a network namespace of this node

  - &v6
    name: cilium_ct6_global
    key_bytes: 38
    value_bytes: 56
    tables: &tables6
      - {name: cilium_lb6_backends_v3, key_bytes: 4, value_bytes: 24}
      - {name: cilium_lb6_services_v2, key_bytes: 24, value_bytes: 12}
    fields:
      <<: *connection
      key[14:38]: same
      value[8:12]: number in cilium_lb6_backends_v3 by value[0:19]+value[20:22] when key[37:38]=4
      value[38:40]: &service6 number in cilium_lb6_services_v2 at value[6:8] by key[0:18]+key[20:22] where key[18:20]=0
    options: {only: "key[37:38]=4", idle-timeout: 8000s, refresh: 10s}
  - <<: *v6
    name: cilium_ct_any6_global
    options: {only: "key[37:38]=4", idle-timeout: 60s, refresh: 10s}
  - name: cilium_lb6_affinity
    key_bytes: 24
    value_bytes: 16
    tables: *tables6
    services: {maps: [cilium_ct6_global, cilium_ct_any6_global], address_bytes: 16}
    fields:
      key[0:16]: same
      key[16:18]: *service6
      value[0:8]: time s
      value[8:12]: number in cilium_lb6_backends_v3 by value[0:19]+value[20:22]
    options: {only: "key[18:19]=0", idle-timeout: 24h, refresh: 10s}
