# The size is in a file and not in the pod template, so a change of it restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rallypoint.configMap" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
data:
  size: {{ int .Values.replicas | quote }}
  release: {{ include "rallypoint.peerDomain" . }}
