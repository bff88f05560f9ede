apiVersion: v1
kind: ConfigMap
metadata:
  # The name includes the topology, so that a rejected change of topology leaves the running pods' files intact.
  name: {{ include "mqcontainer.name" . }}-{{ .Values.topology }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
data:
  {{- include "mqcontainer.configFiles" . | trim | nindent 2 }}
  {{- include "mqcontainer.scripts" (dict "root" . "names" (list "common.sh" "prepare.sh")) | trim | nindent 2 }}
