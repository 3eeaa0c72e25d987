{{/* A StatefulSet's name may have 52 characters, because a label of its pods holds it with a hash. */}}
{{- define "rallypoint.name" -}}
{{- $name := ternary .Release.Name (printf "%s-rallypoint" .Release.Name) (contains "rallypoint" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "rallypoint.service" -}}
{{- .Values.service.name | default (include "rallypoint.name" .) -}}
{{- end -}}

{{- define "rallypoint.peerService" -}}
{{- .Values.service.peerName | default (printf "%s-peers" (include "rallypoint.name" .)) -}}
{{- end -}}

{{/* What follows a pod's name in its host name. */}}
{{- define "rallypoint.peerDomain" -}}
{{- include "rallypoint.peerService" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain -}}
{{- end -}}

{{/* It is empty without TLS. */}}
{{- define "rallypoint.tlsSecret" -}}
{{- if .Values.tls.certManager.issuerRef }}{{ include "rallypoint.name" . }}-tls{{ else }}{{ .Values.tls.existingSecret }}{{ end -}}
{{- end -}}

{{- define "rallypoint.scheme" -}}
{{- if include "rallypoint.tlsSecret" . }}https{{ else }}http{{ end -}}
{{- end -}}

{{/*
Helm applies the ConfigMap even if Kubernetes refuses the new StatefulSet. Its name depends on all that a StatefulSet
cannot change, so the members never see the size of such an upgrade.
*/}}
{{- define "rallypoint.configMap" -}}
{{- $ownBackups := and .Values.backup.enabled (not .Values.backup.existingClaim) -}}
{{- $backups := ternary (list (include "rallypoint.kubernetesSize" .Values.backup.size) .Values.backup.className) list (not (not $ownBackups)) -}}
{{- $storage := set (deepCopy .Values.storage) "size" (include "rallypoint.kubernetesSize" .Values.storage.size) -}}
{{- $fixed := list (include "rallypoint.scheme" .) (include "rallypoint.peerDomain" .) $storage $backups -}}
{{- include "rallypoint.name" . }}-{{ toJson $fixed | sha256sum | trunc 8 -}}
{{- end -}}

{{- define "rallypoint.selector" -}}
app.kubernetes.io/name: rallypoint
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "rallypoint.labels" -}}
{{ include "rallypoint.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Helm reads the numbers of a file as floats, and would print a large one with an exponent. */}}
{{- define "rallypoint.text" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) }}{{ int64 . }}{{ else }}{{ . }}{{ end -}}
{{- end -}}

{{/* Labels and annotations must be strings, which those of --set often are not. */}}
{{- define "rallypoint.texts" -}}
{{- range $key, $value := . }}
{{ $key | quote }}: {{ include "rallypoint.text" $value | quote }}
{{- end }}
{{- end -}}

{{/*
Why no new cluster may be founded with these values, or nothing. Users count only with TLS, because whoever reaches a
plain peer port can act as a member. The members apply this when they would found, so it never stops an existing cluster.
*/}}
{{- define "rallypoint.foundingRefusal" -}}
{{- $hasLogin := or .Values.auth.existingSecret .Values.tls.requireClientCertificates -}}
{{- if not (or .Values.allowOpenCluster (and $hasLogin (include "rallypoint.tlsSecret" .))) -}}
everybody who reaches a new cluster could read and change its data, so set both tls.existingSecret and auth.existingSecret, or set allowOpenCluster=true for an open cluster
{{- end -}}
{{- end -}}

{{/* An install that finds no volume of a member can fail before it creates anything. `helm template` gets no list at all. */}}
{{- define "rallypoint.checkNewCluster" -}}
{{- $refusal := include "rallypoint.foundingRefusal" . -}}
{{- if and $refusal .Release.IsInstall -}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" -}}
{{- $isNew := not (empty $claims) -}}
{{- range $claims.items -}}
{{- if regexMatch (printf "^%s-%s-[0-4]$" $.Values.storage.claimPrefix (include "rallypoint.name" $)) .metadata.name }}{{ $isNew = false }}{{ end -}}
{{- end -}}
{{- if $isNew }}{{ fail $refusal }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* The rules between values, which a schema could not explain. */}}
{{- define "rallypoint.check" -}}
{{- include "rallypoint.checkQuantities" . -}}
{{- $tls := include "rallypoint.tlsSecret" . -}}
{{- with .Values -}}
{{- if gt (add .replicas .extraPods) 5 -}}
{{- fail (printf "replicas and extraPods add up to %d pods; set extraPods to at most %d" (add .replicas .extraPods) (sub 5 .replicas)) -}}
{{- else if regexMatch "[:@][^/]*$" .image.repository -}}
{{- fail "image.repository must have no tag or digest; set image.tag or image.digest" -}}
{{- else if and .tls.existingSecret .tls.certManager.issuerRef -}}
{{- fail "tls.existingSecret and tls.certManager.issuerRef are both set; choose one" -}}
{{- else if and .tls.certManager.issuerRef (not .tls.certManager.issuerRef.name) -}}
{{- fail "tls.certManager.issuerRef needs the name of the issuer" -}}
{{- else if and .tls.requireClientCertificates (not $tls) -}}
{{- fail "tls.requireClientCertificates needs TLS; set tls.existingSecret or tls.certManager.issuerRef" -}}
{{- else if and .auth.existingSecret (not $tls) (not .joinSecret.existingSecret) -}}
{{- fail "with users but no TLS, anybody who reaches the peer port could join and read all data; set tls.existingSecret, or joinSecret.existingSecret if the cluster exists without TLS" -}}
{{- else if and .auth.metricsPasswordKey (not .auth.existingSecret) -}}
{{- fail "auth.metricsPasswordKey names a key of auth.existingSecret, which is not set" -}}
{{- else if and .backup.existingClaim (not .backup.enabled) -}}
{{- fail "backup.existingClaim is set, but nothing would be saved; set backup.enabled=true" -}}
{{- else if and .restore.file (not .restore.existingClaim) -}}
{{- fail "a restore needs restore.existingClaim, the claim that has the backup" -}}
{{- else if eq (include "rallypoint.service" $) (include "rallypoint.peerService" $) -}}
{{- fail "the two Services have the same name; set service.name or service.peerName to another" -}}
{{- end -}}
{{- end -}}
{{- include "rallypoint.checkNewCluster" . -}}
{{- end -}}
