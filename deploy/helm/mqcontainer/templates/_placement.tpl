{{/* Which pods there are, and which brokers run in them. */}}

{{- define "mqcontainer.podCount" -}}
{{- eq .Values.topology "colocated" | ternary (.Values.pods | default 3 | int) 1 -}}
{{- end }}

{{/*
The brokers, as a YAML list. Each has a name, a port and its pods, in the order in which it prefers them for its master.
None of these depends on the other brokers or on the number of pods, so a change of those moves nothing.
*/}}
{{- define "mqcontainer.brokers" -}}
{{- $removed := dig "brokerRemoval" "names" list .Values.AsMap }}
{{- $placement := dict "broker-a" (list 0) }}
{{- if eq .Values.topology "colocated" }}
  {{- $placement = dict "broker-a" (list 0 1 2) "broker-b" (list 1 2 0) "broker-c" (list 2 0 1) }}
  {{- $placement = merge $placement (.Values.extraBrokers | default dict) }}
{{- end }}
{{- range $index, $letter := splitList "" "abcdefghijklmnopqrstuvwxyz" }}
{{- $name := print "broker-" $letter }}
{{- if and (get $placement $name) (not (has $name $removed)) }}
- {name: {{ $name }}, port: {{ add 10911 (mul 10 $index) }}, pods: {{ get $placement $name | toJson }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The number of masters and slaves in all pods. */}}
{{- define "mqcontainer.replicaCount" -}}
{{- include "mqcontainer.brokers" . | fromYamlArray | len | mul (eq .Values.topology "colocated" | ternary 3 1) -}}
{{- end }}

{{/* The file `placement`, with a line such as "broker-d 0,3,4" for each broker. The order of preference is left out. */}}
{{- define "mqcontainer.placement" -}}
{{- range include "mqcontainer.brokers" . | fromYamlArray }}
{{ .name }} {{ sortAlpha .pods | join "," }}
{{- end }}
{{- range dig "brokerRemoval" "names" list .Values.AsMap }}
{{ . }} removed
{{- end }}
{{- end }}

{{/* Fails if the values contradict each other. The scripts compare them with the installed release. */}}
{{- define "mqcontainer.checkPlacement" -}}
{{- $isResized := or (gt (int .Values.pods) 3) .Values.extraBrokers (dig "brokerRemoval" "names" list .Values.AsMap) }}
{{- if and $isResized (eq .Values.topology "single") }}
  {{- fail "pods, extraBrokers and brokerRemoval need topology=colocated, because a single pod has only one broker" }}
{{- end }}
{{- $podCount := include "mqcontainer.podCount" . | int }}
{{- range $broker := include "mqcontainer.brokers" . | fromYamlArray }}
  {{- range .pods }}
    {{- if ge (int .) $podCount }}
      {{- fail (printf "%s has a replica in pod %v, but pods=%d ends with pod %d. Raise pods, or remove the broker first with brokerRemoval." $broker.name . $podCount (sub $podCount 1)) }}
    {{- end }}
  {{- end }}
{{- else }}
  {{- fail "brokerRemoval.names lists every broker. Keep at least one." }}
{{- end }}
{{- end }}
