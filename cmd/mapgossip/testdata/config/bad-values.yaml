capture: kprobe
scan-interval: 5
sync-interval: soon
log-level: verbose
bind: lb-1.example:7946
advertise: 0.0.0.0
join:
  - lb-1.example
  - "lb-2.example:http"
http: 7947
metrics: 9100
maps:
  - target: /sys/fs/bpf/flows
