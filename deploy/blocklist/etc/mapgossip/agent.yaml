# /etc/mapgossip/agent.yaml
join: [192.0.2.1, 192.0.2.2]
http: unix:/run/mapgossip/http.sock
maps:
  - target: /sys/fs/bpf/xdp-filter/filter_ipv4
    profile: xdp-filter
    key: ipv4
    expire: 3h
  - target: /sys/fs/bpf/xdp-filter/filter_ipv6
    profile: xdp-filter
    key: ipv6
    expire: 3h
