{{- if .Values.monitoring.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "bramah.fullname" . }}
  {{- include "bramah.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "bramah.selectorLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: clients
      path: /metrics
      interval: {{ .Values.monitoring.podMonitor.interval }}
      {{- with include "bramah.tlsSecret" . }}
      scheme: https
      tlsConfig:
        # Prometheus connects to the address of a pod, which no certificate contains.
        serverName: {{ include "bramah.memberName" $ | quote }}
        ca:
          secret:
            name: {{ quote . }}
            key: ca.crt
      {{- end }}
      relabelings:
        # The alerts need a job for each cell whose name begins with "bramah".
        - action: replace
          targetLabel: job
          replacement: bramah/{{ .Release.Namespace }}/{{ include "bramah.fullname" . }}
        # The name of a pod stays when it is replaced, and its address does not.
        - action: replace
          targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
{{- end }}
