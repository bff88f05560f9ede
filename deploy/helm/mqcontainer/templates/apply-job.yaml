{{- /*
The Job that runs scripts/apply.sh. It is not a hook, because Helm would record the revision as failed although its
values are in effect, and the next `--reuse-values` would revert them.
*/}}
{{- if include "mqcontainer.hasApplyJob" . }}
{{- $name := include "mqcontainer.name" . }}
{{- $secret := printf "%s-definitions" $name }}
{{- $env := dict
  "CONTROLLER" (printf "%s-0.%s:9878" $name (include "mqcontainer.podDomain" .))
  "MASTER_COUNT" (include "mqcontainer.brokers" . | fromYamlArray | len)
  "REPLICA_COUNT" (include "mqcontainer.replicaCount" .)
}}
{{- $job := dict "root" . "component" "apply" "secret" $secret "env" $env }}
{{- $files := include "mqcontainer.jobFiles" $job }}
{{- $pod := include "mqcontainer.jobPod" $job }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
stringData:
  {{- $files | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mqcontainer.jobName" (set $job "content" (print $files $pod)) }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
    app.kubernetes.io/component: apply
spec:
  # Each pod tries for 15 minutes. An earlier failure of the Job would fail a `helm upgrade --wait` of Helm 4.
  backoffLimit: 3
  template:
    {{- $pod | nindent 4 }}
{{- end }}
