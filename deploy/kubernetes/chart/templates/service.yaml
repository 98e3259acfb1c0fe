{{- if include "mapgossip.enabled" . -}}
# Members find each other by this name. It stands for the addresses of all of them, and a dead
# member that it no longer lists is not missed. A ClusterIP would not tell that.
apiVersion: v1
kind: Service
metadata:
  {{- include "mapgossip.metadata" (list . nil) | nindent 2 }}
spec:
  clusterIP: None
  # A member is ready once it has joined, so others must find it before. And a node that is
  # only down or cut off stays listed until it is deleted.
  publishNotReadyAddresses: true
  selector:
    {{- include "mapgossip.selector" . | nindent 4 }}
  ports:
    - name: members-tcp
      port: {{ .Values.ports.members }}
      protocol: TCP
    - name: members-udp
      port: {{ .Values.ports.members }}
      protocol: UDP
{{- end }}
