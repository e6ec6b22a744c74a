{{- if .Values.networkPolicy.enabled -}}
# Without TLS, replicas do not authenticate each other, so nobody else may reach their peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "bramah.fullname" . }}
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "bramah.selectorLabels" . | nindent 6 }}
  {{- /* Egress stays open: the leader's health checks go to any port of any pod. */}}
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: 7501
        {{- if (.Values.consul).enabled }}
        - port: 8500
        {{- end }}
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        # Commands in the pod of a replica ask the other replicas, too.
        - podSelector:
            matchLabels:
              {{- include "bramah.selectorLabels" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "bramah.selectorLabels" . | nindent 14 }}
      ports:
        - port: 7502
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
