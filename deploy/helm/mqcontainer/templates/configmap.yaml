apiVersion: v1
kind: ConfigMap
metadata:
  # The name includes the topology, so that a rejected change of topology leaves the running pods' files intact.
  name: {{ include "mqcontainer.name" . }}-{{ .Values.topology }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
data:
  {{- include "mqcontainer.serverFiles" . | nindent 2 }}
  # Tells the check Job of the next change whether that change replaces the pods.
  pod-checksum: {{ include "mqcontainer.serverPod" . | sha256sum | quote }}
