{{- $account := get .Values "serviceAccount" | default dict -}}
{{- if and (include "mapgossip.enabled" .) (get $account "create") -}}
{{- $metadata := include "mapgossip.metadata" (list . nil) | fromYaml -}}
{{- with get $account "name" }}{{ $_ := set $metadata "name" . }}{{ end -}}
{{- with get $account "annotations" }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- toYaml $metadata | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
