apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: mapgossip
      app.kubernetes.io/instance: {{ .Release.Name }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1 # the next node follows when this one has what the cluster knows
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mapgossip
        app.kubernetes.io/instance: {{ .Release.Name }}
      annotations:
        # A new configuration restarts the agents, one at a time.
        mapgossip/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum | trunc 16 | quote }}
        {{- with get .Values "podAnnotations" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # The maps are the host's, and so is a member's address: it stays the same when the
      # pod is replaced, and works when the pod network, whose maps these may be, does not.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      nodeSelector:
        {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations:
        {{- toYaml .Values.tolerations | nindent 8 }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      terminationGracePeriodSeconds: 20 # leaving takes 10 s at most
      containers:
        - name: mapgossip
          image: {{ .Values.image }}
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
              value: "[$(HOST_IP)]:{{ .Values.ports.members }}"
            - name: MAPGOSSIP_METRICS
              value: "[$(HOST_IP)]:{{ .Values.ports.metrics }}"
            # Older images ignore this variable, but would reject the setting in agent.yaml.
            - name: MAPGOSSIP_OPERATOR
              value: {{ if hasKey .Values "operator" }}{{ quote .Values.operator }}{{ else }}"root"{{ end }}
          ports:
            - name: members-tcp
              containerPort: {{ .Values.ports.members }}
              protocol: TCP
            - name: members-udp
              containerPort: {{ .Values.ports.members }}
              protocol: UDP
            - name: metrics
              containerPort: {{ .Values.ports.metrics }}
              protocol: TCP
          securityContext:
            runAsUser: 0 # pins belong to root as a rule
            runAsGroup: 0
            allowPrivilegeEscalation: {{ has "SYS_ADMIN" .Values.capabilities }}
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: {{ toJson .Values.capabilities }}
            seccompProfile:
              {{- toYaml .Values.seccompProfile | nindent 14 }}
            {{- with .Values.appArmorProfile }}
            appArmorProfile:
              {{- toYaml . | nindent 14 }}
            {{- end }}
            {{- with get .Values "seLinuxOptions" }}
            seLinuxOptions:
              {{- toYaml . | nindent 14 }}
            {{- end }}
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
              path: /metrics
            initialDelaySeconds: 30
            periodSeconds: 15
            timeoutSeconds: 10
            failureThreshold: 4
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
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
            path: /var/lib/{{ .Release.Name }}
            type: DirectoryOrCreate
        - name: config
          projected:
            defaultMode: 0400
            sources:
              - configMap:
                  name: {{ .Release.Name }}
              - secret:
                  name: {{ .Release.Name }}-keyring
