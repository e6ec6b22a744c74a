{{- if .Values.tls.certManager.enabled }}
{{- $name := include "bramah.fullname" . }}
{{- $manager := .Values.tls.certManager }}
{{- if not $manager.issuerRef -}}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    # With a new key, replicas and clients would stop trusting each other.
    rotationPolicy: Never
  issuerRef:
    kind: Issuer
    name: {{ $name }}-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  ca:
    secretName: {{ $name }}-ca
---
{{ end -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  secretName: {{ include "bramah.tlsSecret" . }}
  duration: {{ $manager.duration }}
  # Replicas are clients of each other.
  usages: [digital signature, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    encoding: PKCS8
    rotationPolicy: Always
  dnsNames:
    - {{ include "bramah.memberName" . | quote }}
    {{- range $number := untilStep 1 (add1 .Values.replicas | int) 1 }}
    - {{ $name }}-{{ $number }}.{{ $name }}.{{ $.Release.Namespace }}.svc
    {{- end }}
    - {{ $name }}-clients
    - {{ $name }}-clients.{{ .Release.Namespace }}
    - {{ $name }}-clients.{{ .Release.Namespace }}.svc
    {{- range $manager.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
  {{- with $manager.extraIpAddresses }}
  ipAddresses:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  issuerRef:
    {{- $manager.issuerRef | default (dict "kind" "Issuer" "name" (printf "%s-ca" $name)) | toYaml | nindent 4 }}
{{- end }}
