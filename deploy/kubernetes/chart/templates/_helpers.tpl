{{- /* Templates read each value that came after chart 0.1.0 with get, because 'helm upgrade --reuse-values' leaves it out. */}}

{{- define "mapgossip.enabled" -}}
{{- if ne (toString (get .Values "enabled")) "false" }}true{{ end -}}
{{- end }}

{{- define "mapgossip.name" -}}
{{- get .Values "nameOverride" | default "mapgossip" -}}
{{- end }}

{{- /* The name of the objects, and of the state directory on the nodes. */}}
{{- define "mapgossip.fullname" -}}
{{- $suffix := get .Values "nameOverride" | default "" -}}
{{- $name := contains $suffix .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $suffix) -}}
{{- get .Values "fullnameOverride" | default $name | trunc 63 | trimSuffix "-" -}}
{{- end }}

{{- define "mapgossip.selector" -}}
app.kubernetes.io/name: {{ include "mapgossip.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- /* The argument is a list of the context and of further labels. */}}
{{- define "mapgossip.metadata" -}}
{{- $root := first . -}}
name: {{ include "mapgossip.fullname" $root | quote }}
namespace: {{ $root.Release.Namespace | quote }}
{{- with merge (dict) (last . | default dict) (get $root.Values "commonLabels" | default dict) }}
labels:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* Where the agent listens for commands. */}}
{{- define "mapgossip.http" -}}
{{- if hasKey .Values.config "http" }}{{ .Values.config.http }}{{ else }}127.0.0.1:{{ get .Values.ports "http" | default 7947 }}{{ end -}}
{{- end }}

{{- /* The fields of a pod that runs beside the agents. */}}
{{- define "mapgossip.placement" -}}
automountServiceAccountToken: false
{{- $account := get .Values "serviceAccount" | default dict }}
{{- with get $account "name" | default (get $account "create" | default false | ternary (include "mapgossip.fullname" .) "") }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
nodeSelector:
  {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations:
  {{- toYaml .Values.tolerations | nindent 2 }}
{{- with .Values.affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "mapgossip.image" -}}
image: {{ quote .Values.image }}
{{- with get .Values "imagePullPolicy" }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}
