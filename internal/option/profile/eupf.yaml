program: eUPF, the user plane of a 5G core
source: github.com/edgecomllc/eupf, cmd/ebpf/xdp/pdr.h, qer.h, urr.h
versions: v0.5.2 to v0.7.1
checked: read in each of these versions; v0.7.1 ran with packets, between two hosts of different uptimes
notes: |
  'mapgossip suggest --program upf_ip_entrypoint_func' finds the maps, which are not pinned, and their fields. It cannot know this:
  Give the maps one group, pdr_map_* last. A session refers to its rules by numbers that eUPF gives out on each host, so only one
  host at a time may have sessions from the control plane. After a failover, that must set them up anew to change them.
suggest: mention
maps:
  - name: qer_map
    key_bytes: 4
    value_bytes: 32
    members:
      value.ul_start: value[16:24]
      value.dl_start: value[24:32]
    fields:
      value.ul_start: time
      value.dl_start: time
    options:
      refresh: 1m
  - name: pdr_map_*
  - name: far_map
  - name: urr_map
