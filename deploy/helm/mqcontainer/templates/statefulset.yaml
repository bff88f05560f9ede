{{- $name := include "mqcontainer.name" . }}
{{- $dataVolume := include "mqcontainer.dataVolume" . }}
{{- include "mqcontainer.checkPlacement" . }}
{{- include "mqcontainer.checkVolumeChange" (dict "root" . "volume" $dataVolume) }}
{{- /*
An upgrade without --reuse-values resets security.secretName, which would open every port. This only reports it early:
`lookup` does not run in a rollback or in `helm template`, so check.sh and prepare.sh refuse too.
*/}}
{{- if not (or .Values.security.secretName .Values.security.allowTurningOff) }}
  {{- range lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "template" "spec" "volumes" list }}
    {{- if eq .name "secrets" }}
      {{- fail "This upgrade would turn off access control. Add --reuse-values, or set security.allowTurningOff=true." }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and .Values.security.tlsSecretName (not (include "mqcontainer.requiresTls" .)) }}
  {{- fail "security.tlsSecretName has no effect without security.secretName and security.tls=true. Set both." }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ include "mqcontainer.podCount" . }}
  # No pod becomes ready until a majority of the Controllers runs. Updates still replace one ready pod at a time.
  podManagementPolicy: Parallel
  {{- /* Without a partition, the strategy is left out, so that Helm keeps an operator's OnDelete. */}}
  {{- with dig "rollout" "partition" 0 .Values.AsMap | int }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: {{ . }}
  {{- end }}
  {{- if eq .Values.topology "colocated" }}
  # If a pod becomes ready just as the check Job ends, Helm's change arrives before the rollout takes the next pod.
  minReadySeconds: 10
  {{- end }}
  selector:
    matchLabels:
      {{- include "mqcontainer.selectorLabels" . | nindent 6 }}
  template:
    {{- include "mqcontainer.serverPod" . | nindent 4 }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: {{ $dataVolume }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClassName }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
  {{- end }}
