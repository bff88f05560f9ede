{{/* The name of the StatefulSet, and the prefix of all other names. Kubernetes allows it 52 characters. */}}
{{- define "mqcontainer.name" -}}
{{- .Values.fullnameOverride | default (include "mqcontainer.defaultName" .) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "mqcontainer.defaultName" -}}
{{- /* The name of a subchart is its alias, which may have capitals and underscores. */ -}}
{{- $chart := .Chart.Name | lower | replace "_" "-" -}}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "mqcontainer.podCount" -}}
{{- eq .Values.topology "colocated" | ternary 3 1 -}}
{{- end }}

{{/* The brokers of each pod, as a YAML list. A broker keeps its port and its preferred pod when another is removed. */}}
{{- define "mqcontainer.brokers" -}}
{{- $removed := dig "brokerRemoval" "names" list .Values.AsMap }}
{{- if and $removed (eq .Values.topology "single") }}
{{- fail "brokerRemoval needs topology=colocated, because a single pod has only one broker" }}
{{- end }}
{{- $names := eq .Values.topology "colocated" | ternary (list "broker-a" "broker-b" "broker-c") (list "broker-a") }}
{{- range $index, $name := $names }}
{{- if not (has $name $removed) }}
- {name: {{ $name }}, port: {{ add 10911 (mul 10 $index) }}, preferredPod: {{ $index }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The number of masters and slaves in all pods. */}}
{{- define "mqcontainer.replicaCount" -}}
{{- include "mqcontainer.brokers" . | fromYamlArray | len | mul (include "mqcontainer.podCount" .) -}}
{{- end }}

{{- define "mqcontainer.serviceDomain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The domain of the pods' stable host names. */}}
{{- define "mqcontainer.podDomain" -}}
{{ include "mqcontainer.name" . }}-pods.{{ include "mqcontainer.serviceDomain" . }}
{{- end }}

{{/* The host names of all pods, separated by spaces. */}}
{{- define "mqcontainer.hosts" -}}
{{- range $ordinal := until (include "mqcontainer.podCount" . | int) -}}
{{ if $ordinal }} {{ end }}{{ include "mqcontainer.name" $ }}-{{ $ordinal }}.{{ include "mqcontainer.podDomain" $ }}
{{- end -}}
{{- end }}

{{/* The addresses of all NameServers, in the format of NAMESRV_ADDR. */}}
{{- define "mqcontainer.namesrvAddr" -}}
{{ include "mqcontainer.hosts" . | replace " " ":9876;" }}:9876
{{- end }}

{{/* The addresses of the Services that show whether each pod is ready, separated by spaces. A single pod has none. */}}
{{- define "mqcontainer.readyAddresses" -}}
{{- range $ordinal := until (eq .Values.topology "colocated" | ternary 3 0) -}}
{{ if $ordinal }} {{ end }}{{ include "mqcontainer.name" $ }}-ready-{{ $ordinal }}.{{ include "mqcontainer.serviceDomain" $ }}:8081
{{- end -}}
{{- end }}

{{/* "true" if the ports require TLS, and otherwise empty. */}}
{{- define "mqcontainer.requiresTls" -}}
{{- if and .Values.security.secretName .Values.security.tls }}true{{ end -}}
{{- end }}

{{- define "mqcontainer.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* These differ from the servers' labels, so that the Services and the disruption budget do not select a Job's pod. */}}
{{- define "mqcontainer.jobSelectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-hook
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "mqcontainer.labels" -}}
{{ include "mqcontainer.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}
