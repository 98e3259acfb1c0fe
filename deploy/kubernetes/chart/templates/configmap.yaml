{{- if include "mapgossip.enabled" . -}}
{{- $members := printf "%s.%s.svc:%v" (include "mapgossip.fullname" .) .Release.Namespace .Values.ports.members -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "mapgossip.metadata" (list . nil) | nindent 2 }}
data:
  # 'mapgossip agent --help' lists all settings.
  agent.yaml: |
    {{- merge (dict "join" (append (get .Values.config "join" | default list) $members)) (omit .Values.config "http") | toYaml | nindent 4 }}
  {{- range $name, $text := .Values.profiles }}
  {{ $name }}.profile.yaml: {{ toJson $text }}
  {{- end }}
{{- end }}
