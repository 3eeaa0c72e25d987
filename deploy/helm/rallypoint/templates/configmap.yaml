# These are not in the pod template, so a change of them restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rallypoint.configMap" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
data:
  size: {{ int .Values.replicas | quote }}
  release: {{ include "rallypoint.peerDomain" . }}
  {{- with include "rallypoint.foundingRefusal" . }}
  founding-refusal: {{ quote . }}
  {{- end }}
