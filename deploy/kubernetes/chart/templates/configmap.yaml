{{- $members := printf "%s.%s.svc:%v" .Release.Name .Release.Namespace .Values.ports.members -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
data:
  # 'mapgossip agent --help' lists all settings.
  agent.yaml: |
    {{- merge (dict "join" (append (get .Values.config "join" | default list) $members)) .Values.config | toYaml | nindent 4 }}
  {{- range $name, $text := .Values.profiles }}
  {{ $name }}.profile.yaml: {{ toJson $text }}
  {{- end }}
