{{- $http := include "mapgossip.http" . -}}
{{- if and (include "mapgossip.enabled" .) $http (not (hasPrefix "unix:" $http)) -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ printf "%s-test" (include "mapgossip.fullname" .) | quote }}
  namespace: {{ quote .Release.Namespace }}
  {{- with get .Values "commonLabels" }}
  labels:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "mapgossip.placement" . | nindent 2 }}
  hostNetwork: true
  restartPolicy: Never
  containers:
    - name: status
      {{- include "mapgossip.image" . | nindent 6 }}
      args: [status, --wait, 2m, --http, {{ quote $http }}]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
{{- end }}
