{{- /* Under another name, Helm would replace the pods with new ones that have empty volumes and no guards. */}}
{{- $name := include "mqcontainer.name" . }}
{{- $default := include "mqcontainer.defaultName" . }}
{{- if ne $name $default }}
{{- if and .Release.IsUpgrade (lookup "apps/v1" "StatefulSet" .Release.Namespace $default) }}
  {{- fail "fullnameOverride cannot be added to an installed release, which would start with empty volumes. Remove it." }}
{{- end }}
# The check Job finds this whatever fullnameOverride is, and refuses a change of the name.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $default }}-name
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
data:
  name: {{ $name | quote }}
{{- end }}
