program: Blixt, an L4 load balancer for Kubernetes
source: github.com/kubernetes-sigs/blixt, dataplane/common/src/lib.rs
versions: v0.3.0
checked: read, not tried
notes: |
  A backend must be reached through an interface of the same name on all hosts.
  Replicate LB_CONNECTIONS only: the control plane fills the other maps on each host.
maps:
  - name: LB_CONNECTIONS
    key_bytes: 8
    value_bytes: 24
    members:
      value.backend.ifindex: value[8:10]
    fields:
      value.backend.ifindex: interface
