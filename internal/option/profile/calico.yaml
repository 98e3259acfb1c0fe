program: Calico, connections of its eBPF data plane
source: github.com/projectcalico/calico, felix/bpf-gpl/conntrack_types.h, conntrack.h
versions: v3.30 to v3.32
checked: read; the types of the maps of v3.30.7, v3.31.7 and v3.32.1. Tried with these maps, without Calico's own programs
notes: |
  This is for nodes through which traffic from outside enters: if one fails, another one goes on with its connections.
  Connections of a pod end with its node.
  A connection that the policy of one node allowed is allowed on all nodes.
  Each node learns anew over which interfaces a connection runs.
maps:
  - &connections
    name: cali_v4_ct[34]
    key_bytes: 16
    value_bytes: 88
    members:
      value.rst_seen: value[0:8]
      value.last_seen: value[8:16]
      value.type: value[16:17]
      value.a_to_b.bytes: value[24:32]
      value.a_to_b.packets: value[32:36]
      value.a_to_b.ifindex: value[44:48]
      value.b_to_a.bytes: value[48:56]
      value.b_to_a.packets: value[56:60]
      value.b_to_a.ifindex: value[68:72]
    fields:
      value.rst_seen: time
      value.last_seen: time
      value.a_to_b.bytes: local when type!=1
      value.a_to_b.packets: local when type!=1
      value.a_to_b.ifindex: local when type!=1
      value.b_to_a.bytes: local when type!=1
      value.b_to_a.packets: local when type!=1
      value.b_to_a.ifindex: local when type!=1
    options:
      deletes: newest
      refresh: 15s
      expire: 2h
  - {<<: *connections, name: "cali_v6_ct[34]", key_bytes: 40, value_bytes: 128}
