{{/* Names and labels. */}}

{{- define "bramah.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/* The name of a CronJob has at most 52 characters, including "-verify". */}}
{{- define "bramah.fullname" -}}
{{- $name := include "bramah.name" . }}
{{- $full := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- .Values.fullnameOverride | default ($full | replace "." "-" | trunc 45 | trimAll "-") }}
{{- end }}

{{- define "bramah.selectorLabels" -}}
app.kubernetes.io/name: {{ include "bramah.name" . }}
{{- if and .Values.selectByInstance (not .Values.plainManifest) }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
{{- end }}

{{- define "bramah.labels" -}}
app.kubernetes.io/name: {{ include "bramah.name" . }}
{{- if not .Values.plainManifest }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The namespace and the labels of an object. Further labels may follow. */}}
{{- define "bramah.metadata" -}}
{{- if not .Values.plainManifest -}}
namespace: {{ .Release.Namespace | quote }}
{{ end -}}
labels:
  {{- include "bramah.labels" . | nindent 2 }}
{{- end }}

{{- define "bramah.image" -}}
{{- with .Values.image }}
{{- if .digest }}{{ .repository }}@{{ .digest }}{{ else }}{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end }}
{{- end }}

{{/* The secret with the certificate of the replicas; empty without TLS. */}}
{{- define "bramah.tlsSecret" -}}
{{- if .Values.tls.certManager.enabled }}{{ include "bramah.fullname" . }}-tls{{ else }}{{ .Values.tls.existingSecret }}{{ end }}
{{- end }}

{{- define "bramah.memberName" -}}
{{ .Values.tls.memberName | default (printf "member.%s.bramah" .Values.cell) }}
{{- end }}
