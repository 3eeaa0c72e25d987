{{- $name := include "rallypoint.name" . }}
{{- $tls := include "rallypoint.tlsSecret" . }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rallypoint.labels" . | nindent 4 }}
    {{- include "rallypoint.texts" .Values.serviceMonitor.labels | indent 4 }}
spec:
  # The headless Service has each member once, also those that are not ready.
  selector:
    matchLabels:
      {{- include "rallypoint.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - interval: {{ include "rallypoint.prometheusTime" .Values.serviceMonitor.interval }}
      relabelings:
        # The rules and the dashboard select by these two.
        - {action: replace, targetLabel: job, replacement: rallypoint}
        - {action: replace, targetLabel: cluster, replacement: "{{ .Release.Namespace }}/{{ .Release.Name }}"}
        # A member keeps its series when its pod gets another address.
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      {{- /* The client port protects the password. But the chart has no client certificate that it could give to Prometheus. */}}
      {{- if and $tls (not .Values.tls.requireClientCertificates) }}
      port: client
      scheme: https
      tlsConfig:
        serverName: {{ $name }}-0.{{ include "rallypoint.peerDomain" . }}
        ca: {secret: {name: {{ quote $tls }}, key: ca.crt}}
      {{- else }}
      port: metrics
      {{- end }}
      {{- if .Values.auth.metricsPasswordKey }}
      basicAuth:
        username: {name: {{ $name }}-metrics-user, key: name}
        password: {name: {{ quote .Values.auth.existingSecret }}, key: {{ quote .Values.auth.metricsPasswordKey }}}
---
# A ServiceMonitor takes even the user's name only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-metrics-user
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
data:
  name: {{ b64enc "metrics" }}
      {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rallypoint.labels" . | nindent 4 }}
    {{- include "rallypoint.texts" .Values.prometheusRule.labels | indent 4 }}
spec: {{- .Files.Get "files/alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rallypoint.labels" . | nindent 4 }}
    {{- include "rallypoint.texts" .Values.dashboard.labels | indent 4 }}
data:
  rallypoint.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
