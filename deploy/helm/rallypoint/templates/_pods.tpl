{{/* What the pods of the members have in common with that of _rollout.tpl. */}}
{{- define "rallypoint.podSettings" -}}
{{- /* Null values would remove the ids too, but they do not pass through a parent chart. */ -}}
{{- $assignedIds := ternary (list "runAsUser" "runAsGroup" "fsGroup") list (not (not .Values.openshift)) -}}
securityContext:
  {{- range $key, $value := .Values.podSecurityContext }}
  {{- if not (has $key $assignedIds) }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- include "rallypoint.texts" . | indent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "rallypoint.containerSettings" -}}
{{- with .Values.image -}}
{{- $tag := include "rallypoint.text" .tag | default $.Chart.AppVersion -}}
image: {{ printf "%s%s" .repository (ternary (print "@" .digest) (print ":" $tag) (not (empty .digest))) | quote }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}
