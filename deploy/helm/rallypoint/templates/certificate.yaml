{{- if .Values.tls.certManager.issuerRef }}
{{- $service := include "rallypoint.service" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "rallypoint.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
spec:
  secretName: {{ include "rallypoint.tlsSecret" . }}
  commonName: {{ quote .Values.tls.memberCommonName }}
  dnsNames:
    - "*.{{ include "rallypoint.peerDomain" . }}"
    - {{ $service }}
    - {{ $service }}.{{ .Release.Namespace }}
    - {{ $service }}.{{ .Release.Namespace }}.svc
    - {{ $service }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
    - localhost
    {{- range .Values.tls.certManager.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {{- toYaml .Values.tls.certManager.issuerRef | nindent 4 }}
{{- end }}
