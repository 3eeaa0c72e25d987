{{/*
The options of a member. They are variables and not arguments, so that `kubectl exec POD -- /rallypoint recover` has them too.
Nothing here may depend on the number of replicas, or each change of it would restart all pods.
*/}}
{{- define "rallypoint.options" -}}
{{- $scheme := include "rallypoint.scheme" . -}}
{{- $domain := include "rallypoint.peerDomain" . -}}
{{- /* All five possible pods are listed, so a member that has lost its volume always finds its cluster. */ -}}
{{- $peers := list -}}
{{- range until 5 }}{{ $peers = append $peers (printf "%s-%d.%s:2380" (include "rallypoint.name" $) . $domain) }}{{ end -}}
{{- $origins := list -}}
{{- range .Values.webOrigins }}{{ $origins = append $origins (trimSuffix "/" .) }}{{ end -}}
name: $(POD_NAME)
data-dir: /var/lib/rallypoint
listen-client-urls: {{ $scheme }}://{{ .Values.listenAddress }}:2379
listen-peer-urls: {{ $scheme }}://{{ .Values.listenAddress }}:2380
listen-metrics-urls: http://{{ .Values.listenAddress }}:2381
advertise-client-urls: {{ $scheme }}://$(POD_NAME).{{ $domain }}:2379
initial-advertise-peer-urls: {{ $scheme }}://$(POD_NAME).{{ $domain }}:2380
join: {{ join "," $peers }}
allow-join: true
wanted-size-file: /etc/rallypoint/cluster/size
auto-compaction-retention: {{ include "rallypoint.text" .Values.autoCompactionRetention | trim | quote }}
cors: {{ join "," $origins | default "none" | quote }}
{{- if .Values.joinSecret.existingSecret }}
join-secret-file: /etc/rallypoint/join/secret
{{- else if eq $scheme "http" }}
join-secret-file: /etc/rallypoint/cluster/release
{{- end }}
{{- if eq $scheme "https" }}
cert-file: /etc/rallypoint/tls/tls.crt
key-file: /etc/rallypoint/tls/tls.key
peer-cert-file: /etc/rallypoint/tls/tls.crt
peer-key-file: /etc/rallypoint/tls/tls.key
peer-trusted-ca-file: /etc/rallypoint/tls/ca.crt
peer-client-cert-auth: true
peer-cert-allowed-cn: {{ .Values.tls.memberCommonName | quote }}
{{- /* A new pod calls before DNS has its address. */}}
peer-skip-client-san-verification: true
{{- end }}
{{- if .Values.tls.requireClientCertificates }}
trusted-ca-file: /etc/rallypoint/tls/ca.crt
client-cert-auth: true
{{- end }}
{{- if .Values.auth.existingSecret }}
root-password-file: /etc/rallypoint/auth/root
{{- end }}
{{- if .Values.auth.metricsPasswordKey }}
metrics-password-file: /etc/rallypoint/auth/metrics
{{- end }}
{{- if .Values.backup.enabled }}
backup-dir: /backups
backup-interval: {{ trim .Values.backup.interval | quote }}
backup-keep: {{ int64 .Values.backup.keep }}
{{- end }}
{{- if .Values.restore.existingClaim }}
restore-from: {{ printf "/restore/%s" .Values.restore.file | clean | quote }}
{{- end }}
{{- end -}}

{{- define "rallypoint.env" -}}
{{- $options := include "rallypoint.options" . | fromYaml -}}
{{- range $name, $value := .Values.options }}{{ $_ := set $options (trimPrefix "--" $name) $value }}{{ end -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- /* Each restart of the container reads this again, so a member that has refused needs no new pod. */}}
- name: RALLYPOINT_FOUNDING_REFUSAL
  valueFrom: {configMapKeyRef: {name: {{ include "rallypoint.configMap" . }}, key: founding-refusal, optional: true}}
{{- range $name, $value := $options }}
- {name: RALLYPOINT_{{ $name | upper | replace "-" "_" }}, value: {{ include "rallypoint.text" $value | quote }}}
{{- end }}
{{- /* For client commands in `kubectl exec`. The server would warn about these names if they began with RALLYPOINT_. */}}
- {name: ETCDCTL_ENDPOINTS, value: "{{ include "rallypoint.scheme" . }}://127.0.0.1:2379"}
{{- if include "rallypoint.tlsSecret" . }}
- {name: ETCDCTL_CACERT, value: /etc/rallypoint/tls/ca.crt}
- {name: ETCDCTL_SERVER_NAME, value: "$(POD_NAME).{{ include "rallypoint.peerDomain" . }}"}
{{- end }}
{{- if .Values.tls.requireClientCertificates }}
- {name: ETCDCTL_CERT, value: /etc/rallypoint/tls/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/rallypoint/tls/tls.key}
{{- end }}
{{- if .Values.auth.existingSecret }}
- {name: ETCDCTL_USER, value: root}
- {name: ETCDCTL_PASSWORD_FILE, value: /etc/rallypoint/auth/root}
{{- end }}
{{- end -}}
