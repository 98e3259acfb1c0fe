program: xdp-filter of xdp-tools, a packet filter
source: github.com/xdp-project/xdp-tools, xdp-filter/common_kern_user.h, xdpfilt_prog.h
versions: v1.0.0 to v1.6.3
checked: read; Debian's v1.3.1 ran with packets on emulated hosts of several CPUs
notes: |
  Name the maps one by one: --map /sys/fs/bpf/xdp-filter/filter_ipv4,profile=xdp-filter and so on.
  Load the filter with the same features and the same policy (allow or deny) on all hosts.
  Each host counts its own packets. 'xdp-filter unload' removes the maps of this host, and its rules stay on the others.
maps:
  - &rules
    name: filter_ipv4
    value_bytes: 8
    members: {value: "value[0:8]"}
    fields: {value: local bits 6-63}
    options: {percpu: same, key: ipv4}
    put:  # There is no default, because a blocklist needs 1, but 'xdp-filter ip' writes 2.
      example: 1 matches packets from the address, and 2 matches packets to it
  - {<<: *rules, name: filter_ipv6, options: {percpu: same, key: ipv6}}
  - {<<: *rules, name: filter_ethernet, key_bytes: 6, options: {percpu: same, key: mac}}
  - <<: *rules
    name: filter_ports
    key_bytes: 4
    options: {percpu: same, key: port}
    put:
      example: 6 matches TCP packets to the port, and 5 matches TCP packets from it
