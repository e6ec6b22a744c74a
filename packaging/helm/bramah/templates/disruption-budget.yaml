{{- if .Values.podDisruptionBudget.enabled -}}
# Maintenance of nodes stops one replica at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "bramah.fullname" . }}
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "bramah.selectorLabels" . | nindent 6 }}
{{- end }}
