# For clusters without Helm. Change the image and agent.yaml; README.md says what else to do.
# This file is made from the chart: go -C test/kubernetes test -update
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: "mapgossip"
  namespace: "mapgossip"
data:
  # 'mapgossip agent --help' lists all settings.
  agent.yaml: |
    join:
    - mapgossip.mapgossip.svc:7949
    keyring: /etc/mapgossip/keyring
    log-format: json
    maps:
    - target: /sys/fs/bpf/flows
    state-dir: /var/lib/mapgossip
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: "mapgossip"
  namespace: "mapgossip"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "mapgossip"
      app.kubernetes.io/instance: "mapgossip"
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: # the next node follows when this one has what the cluster knows
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: mapgossip
        app.kubernetes.io/name: mapgossip
      annotations:
        # A new configuration restarts the agents, one at a time.
        mapgossip/config: "cb65b985c669225d"
        cluster-autoscaler.kubernetes.io/enable-ds-eviction: "true"
    spec:
      automountServiceAccountToken: false
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      # The maps are the host's, and so is a member's address: it stays the same when the
      # pod is replaced, and works when the pod network, whose maps these may be, does not.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 20 # leaving takes 10 s at most
      containers:
        - name: mapgossip
          image: "registry.example/mapgossip:latest"
          args: [agent, --config, /etc/mapgossip/agent.yaml]
          env:
            - name: HOST_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            - name: MAPGOSSIP_NODE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: MAPGOSSIP_BIND
              value: "[$(HOST_IP)]:7949"
            - name: MAPGOSSIP_METRICS
              value: "[$(HOST_IP)]:7948"
            # The agent and the commands in this pod both read this variable.
            - name: MAPGOSSIP_HTTP
              value: "127.0.0.1:7947"
            - name: MAPGOSSIP_OPERATOR
              value: "root"
          ports:
            - name: members-tcp
              containerPort: 7949
              protocol: TCP
            - name: members-udp
              containerPort: 7949
              protocol: UDP
            - name: metrics
              containerPort: 7948
              protocol: TCP
            # Kubernetes starts no second pod with this port on the node, so commands cannot reach another release.
            - name: http
              containerPort: 7947
              protocol: TCP
          securityContext:
            runAsUser: 0 # pins belong to root as a rule
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: ["BPF","PERFMON"]
            seccompProfile:
              type: RuntimeDefault
          # Ready: the agent has what the cluster knows, so a roll-out may go on. Neither a full
          # map nor one that no program has loaded yet is waited for.
          readinessProbe:
            httpGet:
              port: metrics
              path: /readyz?rollout
            periodSeconds: 5
            timeoutSeconds: 10
            # An agent that was ready stays ready. A roll-out replaces all pods that are not ready
            # at once, and many problems come to all nodes together.
            failureThreshold: 2147483647
          # An agent that hangs ends by itself and says where. This is for one that cannot.
          # It does not ask /healthz: a restart repairs neither a full map nor a wrong clock.
          livenessProbe:
            httpGet:
              port: metrics
              path: /metrics?members=few
            initialDelaySeconds: 30
            periodSeconds: 15
            timeoutSeconds: 10
            failureThreshold: 4
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
          volumeMounts:
            - name: bpffs
              mountPath: /sys/fs/bpf
              mountPropagation: HostToContainer
            - name: state
              mountPath: /var/lib/mapgossip
            - name: config
              mountPath: /etc/mapgossip
              readOnly: true
      volumes:
        - name: bpffs
          hostPath:
            path: /sys/fs/bpf
            type: Directory
        - name: state
          hostPath:
            path: /var/lib/mapgossip
            type: DirectoryOrCreate
        - name: config
          projected:
            defaultMode: 0400
            sources:
              - configMap:
                  name: "mapgossip"
              - secret:
                  name: "mapgossip-keyring"
---
# Members find each other by this name. It stands for the addresses of all of them, and a dead
# member that it no longer lists is not missed. A ClusterIP would not tell that.
apiVersion: v1
kind: Service
metadata:
  name: "mapgossip"
  namespace: "mapgossip"
spec:
  clusterIP: None
  # A member is ready once it has joined, so others must find it before. And a node that is
  # only down or cut off stays listed until it is deleted.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "mapgossip"
    app.kubernetes.io/instance: "mapgossip"
  ports:
    - name: members-tcp
      port: 7949
      protocol: TCP
    - name: members-udp
      port: 7949
      protocol: UDP
