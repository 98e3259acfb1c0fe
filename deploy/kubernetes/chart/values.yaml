# false renders nothing. A parent chart can use this value as its condition.
enabled: true

# The objects, and the state directory /var/lib/NAME on the nodes, have the name of the release.
# nameOverride appends a suffix, and fullnameOverride replaces the name. Set these only at the first installation.
nameOverride: ""
fullnameOverride: ""

# What you build and push from deploy/Dockerfile.
image: registry.example/mapgossip:latest
imagePullPolicy: "" # Empty: the default of Kubernetes.
imagePullSecrets: []

# The configuration file of the agents: 'mapgossip agent --help' lists all settings. The
# chart adds the address of the other members, and overrides node, bind, metrics and operator.
config:
  maps:
    - target: /sys/fs/bpf/flows
  keyring: /etc/mapgossip/keyring
  state-dir: /var/lib/mapgossip
  log-format: json

# The Secret that has the cluster's keys under the key "keyring". Empty: NAME-keyring.
keyringSecret: ""

# The pod label that holds the node's zone, so that a change crosses the link to another zone once.
# From Kubernetes 1.35 on, each pod gets topology.kubernetes.io/zone from its node.
zoneLabel: ""

# Profile files, by name. With --set-file profiles.nat=nat.yaml, a map can have
# profile: /etc/mapgossip/nat.profile.yaml.
profiles: {}

# Who may command the agents and read the maps over a node's loopback: root, or user IDs such as
# "1000 1001". kubectl exec and port-forward count as root.
operator: root

# Ports of the nodes. The default port of the agent, 7946, is that of MetalLB, Serf and
# Docker Swarm, too: on the host's network only one of them could have it.
# Each release on a node needs three ports of its own.
ports:
  members: 7949
  metrics: 7948
  http: 7947 # For commands and the page, on loopback. It is ignored if config.http is set.

# A node that is down counts as unavailable. To upgrade all the same, add such nodes to maxUnavailable.
updateStrategy:
  type: RollingUpdate
  rollingUpdate:
    maxUnavailable: 1

# Which nodes take part. With this toleration the agent runs as long as its node does, also while
# an autoscaler drains the node. The other members stop waiting for it when the Node is deleted.
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - operator: Exists
affinity: {}

# Yours are added to these. By default, the cluster autoscaler removes an empty node without
# stopping the pods of DaemonSets. With this annotation the agent first hands over what others lack.
podAnnotations:
  cluster-autoscaler.kubernetes.io/enable-ds-eviction: "true"

podLabels: {}
commonLabels: {} # For all objects, and for the pods.

# The agent never talks to the API server, and gets no token. An account is for admission policies and pull secrets.
serviceAccount:
  create: false
  name: ""
  annotations: {}

# These are added to the agent's pod, in the form that Kubernetes takes.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# system-node-critical keeps the agent on a node that runs out of memory or disk, and removes
# other pods to make room for it. Some providers want a ResourceQuota for that.
priorityClassName: ""

resources:
  requests:
    cpu: 50m
    memory: 128Mi # more if maps have millions of entries

# Linux before 5.12 needs SYSLOG too, before 5.11 SYS_RESOURCE. Maps named by dev:, name: or id:
# need SYS_ADMIN, and for dev: the chart then adds NET_ADMIN.
# Reading a map's BTF types needs PERFMON, and before Linux 5.13 SYS_ADMIN.
capabilities: [BPF, PERFMON]

# Only containerd before 1.6.9 and CRI-O before 1.31 need {type: Unconfined}: their profile
# refuses bpf(2) to CAP_BPF.
seccompProfile:
  type: RuntimeDefault

# Empty: the runtime's profile. On nodes with AppArmor (Debian, Ubuntu) it refuses files in
# /sys/fs/bpf, which fields of the kind count and capture-pins need: use {type: Unconfined}, or
# {type: Localhost, localhostProfile: NAME} with a profile of your own. Kubernetes 1.30 or later.
appArmorProfile: {}

# Empty: the runtime's domain, container_t, which may use neither maps nor the host's files. Nodes
# that enforce SELinux (Red Hat, OpenShift) need {type: spc_t}, or a domain of your own.
seLinuxOptions: {}

# A PodMonitor and a PrometheusRule, for clusters with the Prometheus Operator. Labels are
# those that your Prometheus selects them by.
monitoring:
  enabled: false
  labels: {}
  # few: an agent has series only about its neighbours and some members in trouble. With all, the
  # number of series in Prometheus grows with the square of the number of nodes.
  members: few
