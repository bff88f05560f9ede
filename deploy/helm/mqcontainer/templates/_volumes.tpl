{{/* The bytes of a quantity such as 1.5Ti, or 0 for an unusual notation. Kubernetes stores 1.5Ti as 1536Gi. */}}
{{- define "mqcontainer.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 -}}
{{- $number := regexFind "^[0-9.]*" . -}}
{{- get $units (trimPrefix $number .) | mulf $number | int64 -}}
{{- end }}

{{/*
Fails if the installed StatefulSet claims another volume than .volume, or another size. Kubernetes would reject that
too, but without advice, and only after Helm has changed the other resources.
*/}}
{{- define "mqcontainer.checkVolumeChange" -}}
{{- $name := include "mqcontainer.name" .root }}
{{- $release := .root.Release }}
{{- $persistence := .root.Values.persistence }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" $release.Namespace $name }}
{{- range dig "spec" "volumeClaimTemplates" list $statefulSet }}
  {{- if or (ne .metadata.name $.volume) (not $persistence.enabled) }}
    {{- fail "topology and persistence.enabled cannot be changed. Repeat the values of the installed release." }}
  {{- end }}
  {{- if ne (.spec.storageClassName | default "") ($persistence.storageClassName | default "") }}
    {{- fail "persistence.storageClassName cannot be changed. Repeat the value of the installed release." }}
  {{- end }}
  {{- $installedSize := .spec.resources.requests.storage }}
  {{- $installed := include "mqcontainer.bytes" $installedSize | int64 }}
  {{- $wanted := include "mqcontainer.bytes" $persistence.size | int64 }}
  {{- if and $wanted (lt $wanted $installed) }}
    {{- fail (printf "Volumes cannot shrink. Set persistence.size to at least %s." $installedSize) }}
  {{- else if and $installed (gt $wanted $installed) }}
    {{- fail (include "mqcontainer.enlargementSteps" (set $ "podCount" $statefulSet.spec.replicas)) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "mqcontainer.enlargementSteps" -}}
{{- $name := include "mqcontainer.name" .root -}}
{{- $kubectl := printf "kubectl -n %s" .root.Release.Namespace -}}
{{- $patch := printf `{"spec":{"resources":{"requests":{"storage":%q}}}}` .root.Values.persistence.size -}}
Helm cannot enlarge the volumes of a StatefulSet. Run these commands, which restart no pod, and repeat the upgrade:
{{ range $ordinal := until (int .podCount) }}
  {{ $kubectl }} patch pvc {{ $.volume }}-{{ $name }}-{{ $ordinal }} -p '{{ $patch }}'
{{- end }}
  {{ $kubectl }} delete statefulset {{ $name }} --cascade=orphan
{{ end }}
