maps:
  - name: flows
  - name: nat
    target: nat
  - target: id:7
  - target: /sys/fs/bpf/lb/
