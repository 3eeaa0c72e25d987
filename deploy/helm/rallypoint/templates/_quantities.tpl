{{/*
Values take sizes and times in the forms of the server (raft/base/quantity.h). Kubernetes and Prometheus know fewer
forms, so these templates convert them. Each requires a text that the schema allows.
*/}}

{{/* A plain number stays as it is. */}}
{{- define "rallypoint.seconds" -}}
{{- $text := include "rallypoint.text" . | lower | nospace | replace "_" "" -}}
{{- $units := dict "w" 604800 "d" 86400 "h" 3600 "m" 60 "s" 1 "ms" 1e-3 "us" 1e-6 "µs" 1e-6 "μs" 1e-6 "ns" 1e-9 -}}
{{- $sum := 0 -}}
{{- if regexMatch "[0-9.]$" $text -}}
{{- $sum = $text -}}
{{- else -}}
{{- range regexFindAll "[0-9.]+[^0-9.]+" $text -1 -}}
{{- $unit := regexFind "[^0-9.]+" . -}}
{{- $sum = addf $sum (mulf (trimSuffix $unit . | float64) (get $units $unit | default (get $units (trunc 1 $unit)))) -}}
{{- end -}}
{{- end -}}
{{- float64 $sum -}}
{{- end -}}

{{- define "rallypoint.prometheusTime" -}}
{{- if regexMatch "^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?$" . -}}
{{- . -}}
{{- else -}}
{{- mulf (include "rallypoint.seconds" .) 1000 | ceil | int64 }}ms
{{- end -}}
{{- end -}}

{{- define "rallypoint.bytes" -}}
{{- $text := regexReplaceAll "[ ,_+]|b.*" (include "rallypoint.text" . | lower) "" -}}
{{- $unit := regexFind "[kmgtp]i?$" $text -}}
{{- $bytes := trimSuffix $unit $text | float64 -}}
{{- range until (get (dict "k" 1 "m" 2 "g" 3 "t" 4 "p" 5) (trunc 1 $unit) | default 0) -}}
{{- $bytes = mulf $bytes (ternary 1024 1000 (hasSuffix "i" $unit)) -}}
{{- end -}}
{{- printf "%.0f" $bytes -}}
{{- end -}}

{{/* It keeps the unit where it can, so 16GiB becomes 16Gi. */}}
{{- define "rallypoint.kubernetesSize" -}}
{{- $text := regexReplaceAll "[ ,_+]|B.*" (include "rallypoint.text" . | upper) "" | replace "I" "i" -}}
{{- if regexMatch "^[0-9]+(\\.[0-9]+)?(Ki|[MGTP]i?)$" $text }}{{ $text }}{{ else }}{{ include "rallypoint.bytes" . }}{{ end -}}
{{- end -}}

{{/* What Kubernetes accepts stays as it is, because its m means a thousandth. */}}
{{- define "rallypoint.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- range $amounts := list $resources.requests $resources.limits -}}
{{- range $name, $amount := pick ($amounts | default dict) "memory" "ephemeral-storage" -}}
{{- $text := include "rallypoint.text" $amount -}}
{{- $isSize := regexMatch "^ *[0-9.][0-9.,_]* *(?i:([kmgtp]i?)?(b|bytes?)?) *$" $text -}}
{{- if and $isSize (not (regexMatch "^[0-9.]+([mk]|Ki|[MGTP]i?)?$" $text)) -}}
{{- $_ := set $amounts $name (include "rallypoint.kubernetesSize" $text) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}

{{/* The ranges, which a schema cannot check in a text with a unit. */}}
{{- define "rallypoint.checkQuantities" -}}
{{- range $name, $size := dict "storage.size" .Values.storage.size "backup.size" .Values.backup.size -}}
{{- $bytes := include "rallypoint.bytes" $size | float64 -}}
{{- if or (lt $bytes 1e5) (gt $bytes 9e18) -}}
{{- fail (printf "%s is %v, but a volume needs a size such as 16Gi; a plain number counts bytes" $name $size) -}}
{{- end -}}
{{- end -}}
{{- with .Values -}}
{{- $interval := include "rallypoint.seconds" .backup.interval | float64 -}}
{{- $preStop := include "rallypoint.seconds" .preStopSeconds | float64 -}}
{{- if and .backup.enabled (or (lt $interval 1.0) (gt $interval (mulf 366 86400))) -}}
{{- fail (printf "backup.interval is %v; write a time from 1s to 366d" .backup.interval) -}}
{{- else if and .backup.enabled (gt (int64 .backup.keep) 10000) -}}
{{- fail "backup.keep is above 10000; write a smaller number" -}}
{{- else if gt (include "rallypoint.seconds" .autoCompactionRetention | float64) 9e12 -}}
{{- fail (printf "autoCompactionRetention is %v, which is too long; 0 keeps all history" .autoCompactionRetention) -}}
{{- else if or (le $preStop 0.0) (gt $preStop 300.0) -}}
{{- fail (printf "preStopSeconds is %v; write a time from 1s to 5m" .preStopSeconds) -}}
{{- end -}}
{{- end -}}
{{- end -}}
