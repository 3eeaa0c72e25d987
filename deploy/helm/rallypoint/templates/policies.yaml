apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "rallypoint.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "rallypoint.selector" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rallypoint.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "rallypoint.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2379, protocol: TCP}, {port: 2380, protocol: TCP}]
      from:
        - podSelector:
            matchLabels: {{- include "rallypoint.selector" . | nindent 14 }}
    - ports: [{port: 2379, protocol: TCP}, {port: 2381, protocol: TCP}]
      {{- with .Values.networkPolicy.clientsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
