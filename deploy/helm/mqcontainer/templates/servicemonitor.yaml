{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "mqcontainer.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | fromYaml | merge dict (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  # Gives the series job="mqcontainer", which the alert rules expect.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "mqcontainer.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: pods
  endpoints:
    - port: http
      interval: {{ .Values.serviceMonitor.interval | quote }}
      {{- with .Values.security.secretName }}
      basicAuth:
        username: {name: {{ $name }}-monitor, key: username}
        password: {name: {{ . | quote }}, key: monitor.password}
      {{- end }}
      {{- if include "mqcontainer.requiresTls" . }}
      scheme: https
      tlsConfig:
        {{- /* Every certificate of `mqcontainer secure` names localhost. */}}
        {{- $proxyHost := printf "%s-proxy.%s" $name (include "mqcontainer.serviceDomain" .) }}
        {{- $serverName := empty .Values.security.tlsSecretName | ternary "localhost" $proxyHost }}
        # Prometheus dials the pods' addresses, which the certificate does not name.
        serverName: {{ .Values.serviceMonitor.serverName | default $serverName | quote }}
        ca:
          secret: {name: {{ include "mqcontainer.caSecretName" . | quote }}, key: ca.crt}
      {{- end }}
{{- if .Values.security.secretName }}
---
# A ServiceMonitor can take a user name only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-monitor
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
stringData:
  username: {{ dig "security" "http" "user" "monitor" .Values.config | quote }}
{{- end }}
{{- end }}
