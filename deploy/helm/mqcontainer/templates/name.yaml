{{- /* Under another name, Helm would replace the pods with new ones that have empty volumes and no guards. */}}
{{- $name := include "mqcontainer.name" . }}
{{- $default := include "mqcontainer.defaultName" . }}
{{- if and (ne $name $default) .Release.IsUpgrade (lookup "apps/v1" "StatefulSet" .Release.Namespace $default) }}
  {{- fail "fullnameOverride cannot be added to an installed release, which would start with empty volumes. Remove it." }}
{{- end }}
{{- $extraBrokers := list }}
{{- range include "mqcontainer.brokers" . | fromYamlArray }}
  {{- if hasKey ($.Values.extraBrokers | default dict) .name }}{{ $extraBrokers = append $extraBrokers .name }}{{ end }}
{{- end }}
{{- if or (ne $name $default) $extraBrokers }}
# The check Job finds this whatever fullnameOverride is, and refuses a change of the name.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $default }}-name
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
data:
  name: |-
    {{ $name }}
    {{- with $extraBrokers }}
    {{- /* Charts 0.1.2 and 0.1.3 compare the whole text with their name, so they refuse a rollback and print this. */}}
    That does not help here: this chart is too old, and would abandon the messages of {{ join ", " . }}.
    Use chart 0.1.4 or later with extraBrokers
    {{- end }}
{{- end }}
