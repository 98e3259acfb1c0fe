program: loxilb, connections of its load balancer
source: github.com/loxilb-io/loxilb-ebpf, common/llb_dpapi.h, kernel/llb_kern_ct.c, loxilb_libdp.c
versions: of July 2026, commit 6b83b07
checked: its BPF programs ran with TCP and UDP over IPv4, on two hosts whose rules had different numbers. Its daemon was only read
notes: |
  The daemon sends resets for connections that look idle, so the standby's map stays empty (apply: takeover).
  Run 'mapgossip takeover' on the host that gets the traffic. Do not use loxilb's own synchronization as well.
  After a planned move, restart loxilb on the old host: its daemon can still reset connections that have carried no data since.
  Give the two daemons different --self, so that connections have different indexes of statistics.
  Give each rule its endpoints in the same order on both hosts. Otherwise removing an endpoint after a failover deletes another one's connections.
  Packets that hit loxilb's cache leave no time for up to 120 s, so keep the rules' inactive timeout well above that.
  If that timeout is above 30m, set it as idle-timeout. Connections of the full proxy are sockets, and end with their host.
# Interfaces, routes and neighbors of this host, policers, caches, statistics and scratch space.
local: ["*intf_map", "?mac_map", nh_map, "rt_v?_map", fc_v4_map, ct_ctr, nat_ep_map, polx_map, "*_stats_*", "*cpu_map", pplat_map, pkts, fcas, xfis, xfck, xctk]
maps:
  - name: ct_map
    key_bytes: 48
    value_bytes: 280
    tables: [{name: nat_map, key_bytes: 28}]
    members:
      value.ca.fwrid: value[8:10]
      value.ctd.rid: value[24:26]
      value.ctd.pb.bytes: value[192:200]
      value.ctd.pb.packets: value[200:208]
      value.lts: value[216:224]
      value.nat_act.rid: value[260:264]
    fields:
      key[0:48]: same
      value[0:280]: same    # apart from the following
      value.ca.fwrid: local confirmed    # a firewall rule, for statistics
      value.ctd.rid: &rule number in nat_map at value[4:8] by key[0:28]
      # The last TCP numbers. Without them, peers ignore a reset from a host that has seen no packet.
      value[48:56]: local confirmed
      value.ctd.pb.bytes: local confirmed
      value.ctd.pb.packets: local confirmed
      value.lts: time
      value.nat_act.rid: *rule
    options:
      only: value[0:1]=1 or value[0:1]=2    # SNAT, DNAT; the others are routed, or the host's own
      apply: takeover
      idle-timeout: 30m
