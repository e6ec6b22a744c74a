{{/* Refuses values that are wrong only in combination, which the schema could not explain. */}}

{{- define "bramah.checks" -}}
{{- $backup := .Values.backup }}
{{- $restore := .Values.restore }}
{{- $tls := .Values.tls }}

{{/* Not `kubeVersion` in Chart.yaml: an API server that is built from its Go module has the full version 0.0.0. */}}
{{- with .Capabilities.KubeVersion }}
{{- if and (eq .Major "1") (lt (regexFind "[0-9]+" .Minor | int) 31) }}
{{- fail (printf "the chart needs Kubernetes 1.31 or later, and this is %s" .Version) }}
{{- end }}
{{- end }}

{{- if and $tls.existingSecret $tls.certManager.enabled }}
{{- fail "set either tls.existingSecret or tls.certManager.enabled, not both" }}
{{- end }}
{{- if and (or $tls.acceptPlainText $tls.memberName $tls.certManager.issuerRef) (not (include "bramah.tlsSecret" .)) }}
{{- fail "the values in tls need tls.existingSecret or tls.certManager.enabled" }}
{{- end }}

{{- if and (.Values.consul).checkNetworks (not (.Values.consul).enabled) }}
{{- fail "consul.checkNetworks needs consul.enabled" }}
{{- end }}

{{- range $name, $place := dict "backup.to" $backup.to "restore.from" $restore.from }}
{{- if hasPrefix "s3://" $place }}
{{- if not (or $backup.s3.existingSecret $.Values.extraEnv $.Values.extraEnvFrom) }}
{{- fail (printf "%s is a bucket, which needs keys: set backup.s3.existingSecret" $name) }}
{{- end }}
{{- else if $place }}
{{- $mounted := and $backup.existingClaim (hasPrefix "/backups/" (printf "%s/" (clean $place))) }}
{{- range $.Values.extraVolumeMounts }}
{{- $mounted = or $mounted (hasPrefix (printf "%s/" (clean .mountPath)) (printf "%s/" (clean $place))) }}
{{- end }}
{{- if not $mounted }}
{{- fail (printf "%s is on no volume: set backup.existingClaim, which is mounted at /backups" $name) }}
{{- end }}
{{- end }}
{{- end }}
{{/* Keys alone are allowed: a drill keeps them after its restore, and must make no backups. */}}
{{- if and $backup.existingClaim (not (or $backup.to $restore.from)) }}
{{- fail "no backups would be made: set backup.to to /backups for the claim" }}
{{- end }}
{{- if and $backup.s3.credentialsFileKey (not $backup.s3.existingSecret) }}
{{- fail "backup.s3.credentialsFileKey needs backup.s3.existingSecret" }}
{{- end }}
{{- if and $backup.verify.enabled (not $backup.to) }}
{{- fail "backup.verify.enabled needs backup.to" }}
{{- end }}
{{- if and (or $restore.until $restore.history) (not $restore.from) }}
{{- fail "restore.until and restore.history need restore.from" }}
{{- end }}

{{- if and (include "bramah.isGuarded" .) (not .Values.podDisruptionBudget.enabled) }}
{{- fail "updates.guard needs podDisruptionBudget.enabled, because it reads the count of ready pods there" }}
{{- end }}

{{- range list "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
{{- if or (hasKey $.Values.podLabels .) (hasKey $.Values.commonLabels .) }}
{{- fail (printf "the label %s selects the pods, and cannot be set in podLabels or commonLabels" .) }}
{{- end }}
{{- end }}

{{/* The cell stores its members itself, so fewer pods could be less than a majority of them. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "bramah.fullname" .) }}
{{- range (first .spec.template.spec.containers).env }}
{{- if eq .name "BRAMAH_MEMBERS" }}
{{- $members := len (regexFindAll "=" .value -1) }}
{{- if ne $members (int $.Values.replicas) }}
{{- fail (printf "the cell has %d replicas, and only a restore can change that: see docs/kubernetes.md" $members) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
