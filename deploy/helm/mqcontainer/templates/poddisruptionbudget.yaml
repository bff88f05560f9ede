{{- /* A single pod has no budget, because one would block every drain of its node. */}}
{{- if eq .Values.topology "colocated" }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "mqcontainer.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
spec:
  # Elections and sends both need two of their three pods.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "mqcontainer.selectorLabels" . | nindent 6 }}
{{- end }}
