maps:
  - name: flows
  - name: nat
    target: nat
  - target: flows
  - target: /sys/fs/bpf/lb/
