{{- if .Values.monitoring.prometheusRule.enabled }}
{{- $disabled := .Values.monitoring.prometheusRule.disabled }}
{{- $file := .Files.Get "files/alerts.yml" | fromYaml }}
{{- $groups := required "files/alerts.yml must be a symbolic link to monitoring/alerts.yml" $file.groups }}
{{- $unknown := $disabled }}
{{- range $group := $groups }}
{{- $kept := list }}
{{- range .rules }}
{{- if has .alert $disabled }}{{ $unknown = without $unknown .alert }}{{ else }}{{ $kept = append $kept . }}{{ end }}
{{- end }}
{{- $_ := set $group "rules" $kept }}
{{- end }}
{{- with $unknown }}
{{- fail (printf "monitoring.prometheusRule.disabled: there is no alert %s" (join ", " .)) }}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "bramah.fullname" . }}
  {{- include "bramah.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
