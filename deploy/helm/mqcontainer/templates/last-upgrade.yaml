# Helm writes this after a successful check, but not in a rollback. The Jobs recognize a rollback by it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "mqcontainer.name" . }}-last-upgrade
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  revision: {{ .Release.Revision | quote }}
