{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $ownNamespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "mqcontainer.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "mqcontainer.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Only the release's own pods reach the ports for replication, the Controllers and the container's administration.
    - from:
        - podSelector:
            matchLabels:
              {{- include "mqcontainer.selectorLabels" . | nindent 14 }}
        - podSelector:
            matchLabels:
              {{- include "mqcontainer.jobSelectorLabels" . | nindent 14 }}
    - from:
        {{- $policy.clients | default $ownNamespace | toYaml | nindent 8 }}
      ports:
        - port: 9876
        - port: 8080
        - port: 8081
        {{- range include "mqcontainer.brokers" . | fromYamlArray }}
        - port: {{ .port }}
        - port: {{ sub .port 2 }}
        {{- end }}
    - from:
        {{- $policy.monitoring | default $ownNamespace | toYaml | nindent 8 }}
      ports:
        - port: 5557
{{- end }}
