{{/* The value `affinity`, with the chart's own rule that separates the three pods. */}}
{{- define "mqcontainer.affinity" -}}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- if eq .Values.topology "colocated" }}
  {{- $selector := dict "matchLabels" (include "mqcontainer.selectorLabels" . | fromYaml) }}
  {{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
  {{- if eq .Values.antiAffinity "preferred" }}
    {{- $rule = dict "weight" 100 "podAffinityTerm" $rule }}
  {{- end }}
  {{- $key := printf "%sDuringSchedulingIgnoredDuringExecution" .Values.antiAffinity }}
  {{- $rules := $affinity.podAntiAffinity | default dict }}
  {{- $_ := set $affinity "podAntiAffinity" (set $rules $key (append (get $rules $key | default list) $rule)) }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}
