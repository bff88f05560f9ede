{{- /* The hook that runs scripts/check.sh before Helm changes anything. */}}
{{- $secret := printf "%s-check" (include "mqcontainer.name" .) }}
{{- $values := .Values.AsMap }}
{{- $env := dict
  "NAME" (include "mqcontainer.name" .)
  "ALLOW_TURNING_OFF" (dig "security" "allowTurningOff" false $values | ternary "true" "")
  "DRAIN_IGNORE" (dig "brokerRemoval" "ignore" list $values | join ",")
  "DRAIN_TIMEOUT" (dig "brokerRemoval" "timeout" "2m" $values)
  "POD_CHECKSUM" (include "mqcontainer.serverPod" . | sha256sum)
  "READY_ADDRESSES" (include "mqcontainer.readyAddresses" .)
  "PARTITION" (dig "rollout" "partition" 0 $values | int)
  "REPLACES_ALL_UNREADY" (semverCompare ">=1.37.0-0" .Capabilities.KubeVersion.Version | ternary "true" "")
  "STEADY_SECONDS" 30
  "MAINTENANCE_SECONDS" 45
  "ROLLOUT_TIMEOUT_SECONDS" (dig "hooks" "rolloutTimeoutSeconds" 240 $values | int)
}}
{{- $job := dict "root" . "component" "check" "secret" $secret "env" $env }}
{{- $files := print (include "mqcontainer.jobFiles" $job) (include "mqcontainer.configFiles" .) }}
{{- $pod := include "mqcontainer.jobPod" $job }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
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
    app.kubernetes.io/component: check
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Helm leaves a Job behind that has failed or outlasted its --timeout.
  activeDeadlineSeconds: {{ add 3600 $env.ROLLOUT_TIMEOUT_SECONDS }}
  ttlSecondsAfterFinished: 86400
  template:
    {{- $pod | nindent 4 }}
