maps:
  - target: /sys/fs/bpf/flows
apply: takeover
