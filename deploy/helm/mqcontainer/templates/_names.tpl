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

{{/*
The servers' cluster.id, or nothing. A release that names servers outside itself gets no automatic id, because those may
belong to another release, which would refuse it.
*/}}
{{- define "mqcontainer.clusterId" -}}
{{- $id := dig "container" "cluster" "id" (dig "clusterId" "auto" .Values.AsMap) .Values.config -}}
{{- $namesOthers := false -}}
{{- range $table, $keys := dict
  "container" (list "namesrvAddr")
  "proxy" (list "namesrvAddr")
  "controller" (list "controllerDLegerPeers")
  "defaults" (list "controllerAddr" "dLegerPeers" "haMasterAddress")
-}}
  {{- range $keys }}{{ if dig $table . "" $.Values.config }}{{ $namesOthers = true }}{{ end }}{{ end -}}
{{- end -}}
{{- if ne $id "auto" -}}
{{ $id }}
{{- else if not $namesOthers -}}
{{ include "mqcontainer.name" . }}.{{ .Release.Namespace }}
{{- end -}}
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
{{- range $ordinal := until (eq .Values.topology "colocated" | ternary (include "mqcontainer.podCount" . | int) 0) -}}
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
