{{/*
Before 1.37, Kubernetes begins an update with the highest pod, whatever the state of the others. So this is not empty if
a pod below the highest one is missing or not ready.
*/}}
{{- define "rallypoint.needsRollout" -}}
{{- if semverCompare "<1.37.0-0" .Capabilities.KubeVersion.Version -}}
{{- $hasPassedOneThatIsDown := false -}}
{{- range until (add .Values.replicas .Values.extraPods | int) -}}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "rallypoint.name" $) .) -}}
{{- if and $pod $hasPassedOneThatIsDown }}true{{ end -}}
{{- $isReady := false -}}
{{- range dig "status" "conditions" list $pod }}{{ if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}{{ end -}}
{{- if or (not $isReady) (dig "metadata" "deletionTimestamp" "" $pod) }}{{ $hasPassedOneThatIsDown = true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A Job that replaces the pods in a safe order (server/lifecycle/rollout/rollout_command.h), and its rights. */}}
{{- define "rallypoint.rollout" -}}
{{- $set := include "rallypoint.name" . -}}
{{- $name := printf "%s-rollout" $set -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $set -}}
{{- $owners := dig "metadata" "managedFields" list $live -}}
{{- if and $owners (dig "spec" "updateStrategy" "rollingUpdate" "" $live) (not (contains "f:partition" (toJson $owners))) -}}
{{- fail (printf `a member is down, and the StatefulSet has a default that Helm cannot remove; run this, and repeat the upgrade: kubectl -n %s patch statefulset %s -p '{"spec":{"updateStrategy":{"rollingUpdate":null}}}'` .Release.Namespace $set) -}}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $set }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], resourceNames: [{{ range until 5 }}{{ $set }}-{{ . }}, {{ end }}], verbs: [get, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  ttlSecondsAfterFinished: 3600
  # The pod lacks the chart's labels, or the Services and the disruption budget would take it for a member.
  template:
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: OnFailure
      {{- include "rallypoint.podSettings" . | nindent 6 }}
      containers:
        - name: rollout
          {{- include "rallypoint.containerSettings" . | nindent 10 }}
          command: [/rallypoint, chart-rollout, {{ .Release.Namespace | quote }}, {{ $set }}]
          resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {cpu: 500m, memory: 128Mi}}
{{- end -}}
