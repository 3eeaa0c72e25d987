{{- include "rallypoint.check" . -}}
{{- $name := include "rallypoint.name" . -}}
{{- $tls := include "rallypoint.tlsSecret" . -}}
{{- $backupClaim := .Values.backup.existingClaim | default (printf "backups-%s-0" $name) -}}
{{- $sharesBackups := and .Values.backup.enabled (eq .Values.restore.existingClaim $backupClaim) -}}
{{- $preStop := include "rallypoint.seconds" .Values.preStopSeconds | float64 | ceil | int -}}
{{- /* The pods are looked at only once, so that the strategy and the Job always agree. */ -}}
{{- $needsRollout := include "rallypoint.needsRollout" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rallypoint.labels" . | nindent 4 }}
spec:
  replicas: {{ add .Values.replicas .Values.extraPods }}
  serviceName: {{ include "rallypoint.peerService" . }}
  podManagementPolicy: Parallel  # No member is ready before a majority runs.
  {{- if $needsRollout }}
  updateStrategy: {type: OnDelete, rollingUpdate: null}  # The Job of _rollout.tpl replaces the pods.
  {{- else }}
  # This is the default, but a server-side apply can later remove only fields that it has set.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "rallypoint.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "rallypoint.selector" . | nindent 8 }}
        {{- include "rallypoint.texts" .Values.podLabels | indent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- include "rallypoint.texts" . | indent 8 }}
      {{- end }}
    spec:
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $preStop 30 }}
      {{- include "rallypoint.podSettings" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- else }}
      # This is no spread constraint, because the scheduler ignores all of those on nodes without a zone.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "rallypoint.selector" $ | nindent 20 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- else }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "rallypoint.selector" $ | nindent 14 }}
      {{- end }}
      containers:
        - name: rallypoint
          {{- include "rallypoint.containerSettings" . | nindent 10 }}
          command: [/rallypoint]  # This drops the image's arguments.
          {{- with .Values.options }}
          # These are variables too, but only a misspelled argument stops the member.
          args:
            {{- range $key, $value := . }}
            - {{ printf "--%s=%s" (trimPrefix "--" $key) (include "rallypoint.text" $value) | quote }}
            {{- end }}
          {{- end }}
          env: {{- include "rallypoint.env" . | nindent 12 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # The ports are closed while a member reads its data or restores a backup. It gets an hour for that.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              sleep: {seconds: {{ $preStop }}}
          resources: {{- include "rallypoint.resources" . | nindent 12 }}
          # None has a subPath, because Kubernetes does not update such files.
          volumeMounts:
            - {name: {{ .Values.storage.claimPrefix }}, mountPath: /var/lib/rallypoint}
            - {name: cluster, mountPath: /etc/rallypoint/cluster, readOnly: true}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/rallypoint/tls, readOnly: true}
            {{- end }}
            {{- if .Values.auth.existingSecret }}
            - {name: auth, mountPath: /etc/rallypoint/auth, readOnly: true}
            {{- end }}
            {{- if .Values.joinSecret.existingSecret }}
            - {name: join, mountPath: /etc/rallypoint/join, readOnly: true}
            {{- end }}
            {{- if .Values.backup.enabled }}
            - {name: backups, mountPath: /backups}
            {{- end }}
            {{- if .Values.restore.existingClaim }}
            {{- /* A pod that has one claim as two volumes does not start. */}}
            - {name: {{ if $sharesBackups }}backups{{ else }}restore{{ end }}, mountPath: /restore, readOnly: true}
            {{- end }}
      volumes:
        - name: cluster
          configMap: {name: {{ include "rallypoint.configMap" . }}}
        {{- if $tls }}
        - name: tls
          secret: {secretName: {{ quote $tls }}}
        {{- end }}
        {{- if .Values.auth.existingSecret }}
        - name: auth
          secret:
            secretName: {{ quote .Values.auth.existingSecret }}
            items:
              - {key: {{ quote .Values.auth.rootPasswordKey }}, path: root}
              {{- with .Values.auth.metricsPasswordKey }}
              - {key: {{ quote . }}, path: metrics}
              {{- end }}
        {{- end }}
        {{- if .Values.joinSecret.existingSecret }}
        - name: join
          secret:
            secretName: {{ quote .Values.joinSecret.existingSecret }}
            items: [{key: {{ quote .Values.joinSecret.key }}, path: secret}]
        {{- end }}
        {{- with .Values.backup.existingClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- if and .Values.restore.existingClaim (not $sharesBackups) }}
        - name: restore
          persistentVolumeClaim: {claimName: {{ quote .Values.restore.existingClaim }}}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ .Values.storage.claimPrefix }}
        annotations:
          # The data holds the members' URLs. This part cannot change, so Kubernetes refuses an upgrade that would cut the members off.
          rallypoint/peer-urls: {{ include "rallypoint.scheme" . }}://*.{{ include "rallypoint.peerDomain" . }}:2380
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ include "rallypoint.kubernetesSize" .Values.storage.size | quote }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- if and .Values.backup.enabled (not .Values.backup.existingClaim) }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: backups
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ include "rallypoint.kubernetesSize" .Values.backup.size | quote }}}}
        {{- with .Values.backup.className }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
{{- if $needsRollout }}
---
{{ include "rallypoint.rollout" . }}
{{- end }}
