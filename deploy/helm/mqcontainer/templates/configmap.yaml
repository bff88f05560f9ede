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
  # These tell the check Job of the next change whether that changes the id, and whether it replaces the pods.
  cluster-id: {{ include "mqcontainer.clusterId" . | quote }}
  pod-checksum: {{ include "mqcontainer.serverPod" . | sha256sum | quote }}
