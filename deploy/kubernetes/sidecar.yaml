# Replicas of your program that share one map, each with an agent as a sidecar. It needs Kubernetes 1.29.
# Change the two images from registry.example, and the name of the pin. README.md has the steps.
---
apiVersion: v1
kind: Service
metadata:
  name: edge-members
spec:
  clusterIP: None # The name lists all replicas, and the agents join through it.
  publishNotReadyAddresses: true # A replica becomes ready only after it has joined.
  selector:
    app: edge
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: edge
spec:
  replicas: 2
  selector:
    matchLabels:
      app: edge
  template:
    metadata:
      labels:
        app: edge
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      initContainers:
        # Pins outlive their pod. This sidecar starts first, so it stops last, and then removes them.
        - name: pins
          image: busybox:1.37
          restartPolicy: Always
          command: [sh, -c, 'trap "rm -rf /pods/$(POD_UID); exit" TERM; while :; do sleep 3600 & wait; done']
          env:
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
          securityContext:
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: pins, mountPath: /pods}
        - name: mapgossip
          image: registry.example/mapgossip:v0
          restartPolicy: Always
          args:
            - agent
            - --map=/run/bpf/flows
            - --join=edge-members
            - --cluster=edge
            - --keyring=/etc/mapgossip/keyring
            - --state-dir=/var/lib/mapgossip
            - --metrics=:7948
          env:
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
          securityContext:
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [BPF, PERFMON]}
          volumeMounts:
            - {name: pins, mountPath: /run/bpf, subPathExpr: $(POD_UID)}
            - {name: state, mountPath: /var/lib/mapgossip}
            - {name: keyring, mountPath: /etc/mapgossip, readOnly: true}
      containers:
        - name: program
          image: registry.example/my-program:v0 # It pins its map at /run/bpf/flows.
          env:
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
          securityContext:
            capabilities: {add: [BPF, PERFMON, NET_ADMIN]}
          volumeMounts: # On Debian and Ubuntu nodes, AppArmor would forbid a new pin in /sys/fs/bpf.
            - {name: pins, mountPath: /run/bpf, subPathExpr: $(POD_UID)}
          startupProbe: # The pod gets traffic once its map is filled.
            httpGet: {port: 7948, path: "/fitz?map=flows"}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
      volumes:
        - name: pins # Each pod mounts a directory of its own in this one.
          hostPath: {path: /sys/fs/bpf/edge, type: DirectoryOrCreate}
        - name: state
          emptyDir: {}
        - name: keyring
          secret: {secretName: edge-keyring, defaultMode: 0400}
