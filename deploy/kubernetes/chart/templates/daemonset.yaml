{{- if include "mapgossip.enabled" . -}}
{{- $name := include "mapgossip.fullname" . -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "mapgossip.metadata" (list . nil) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "mapgossip.selector" . | nindent 6 }}
  updateStrategy:
    {{- $strategy := get .Values "updateStrategy" | default dict }}
    {{- if eq (get $strategy "type") "OnDelete" }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    rollingUpdate: # the next node follows when this one has what the cluster knows
      maxUnavailable: {{ get (get $strategy "rollingUpdate" | default dict) "maxUnavailable" | default 1 | toJson }}
    {{- end }}
  template:
    metadata:
      labels:
        {{- merge (include "mapgossip.selector" . | fromYaml) (get .Values "podLabels" | default dict) (get .Values "commonLabels" | default dict) | toYaml | nindent 8 }}
      annotations:
        # A new configuration restarts the agents, one at a time.
        mapgossip/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum | trunc 16 | quote }}
        {{- with get .Values "podAnnotations" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "mapgossip.placement" . | nindent 6 }}
      # The maps are the host's, and so is a member's address: it stays the same when the
      # pod is replaced, and works when the pod network, whose maps these may be, does not.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      terminationGracePeriodSeconds: 20 # leaving takes 10 s at most
      containers:
        - name: mapgossip
          {{- include "mapgossip.image" . | nindent 10 }}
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
            # The agent and the commands in this pod both read this variable.
            - name: MAPGOSSIP_HTTP
              value: {{ include "mapgossip.http" . | quote }}
            {{- with get .Values "zoneLabel" }}
            - name: MAPGOSSIP_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: {{ printf "metadata.labels['%s']" . | quote }}
            {{- end }}
            - name: MAPGOSSIP_OPERATOR
              value: {{ if hasKey .Values "operator" }}{{ quote .Values.operator }}{{ else }}"root"{{ end }}
            {{- with get .Values "extraEnv" }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            {{- if not (hasKey .Values.config "http") }}
            # Kubernetes starts no second pod with this port on the node, so commands cannot reach another release.
            - name: http
              containerPort: {{ get .Values.ports "http" | default 7947 }}
              protocol: TCP
            {{- end }}
          securityContext:
            runAsUser: 0 # pins belong to root as a rule
            runAsGroup: 0
            allowPrivilegeEscalation: {{ has "SYS_ADMIN" .Values.capabilities }}
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              {{- /* Some kernels show the programs of an interface only to NET_ADMIN. The agent drops it on all others. */}}
              {{- $byDevice := and (has "SYS_ADMIN" .Values.capabilities) (regexMatch "[\"= ]dev:" (toJson .Values.config)) }}
              add: {{ ternary (append .Values.capabilities "NET_ADMIN" | uniq) .Values.capabilities $byDevice | toJson }}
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
              path: /metrics?members=few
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
            {{- with get .Values "extraVolumeMounts" }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: bpffs
          hostPath:
            path: /sys/fs/bpf
            type: Directory
        - name: state
          hostPath:
            path: /var/lib/{{ $name }}
            type: DirectoryOrCreate
        - name: config
          projected:
            defaultMode: 0400
            sources:
              - configMap:
                  name: {{ quote $name }}
              - secret:
                  name: {{ get .Values "keyringSecret" | default (printf "%s-keyring" $name) | quote }}
        {{- with get .Values "extraVolumes" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
