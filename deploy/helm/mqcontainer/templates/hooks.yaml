{{- /* Each hook is a Job that runs scripts/<hook>.sh, and a Secret with its files, since definitions can hold passwords. */}}
{{- $name := include "mqcontainer.name" . }}
{{- $values := .Values.AsMap }}
{{- $definitions := dig "definitions" "document" "" $values }}
{{- $removedBrokers := dig "brokerRemoval" "names" list $values }}
{{- $hooks := dict "check" "pre-install,pre-upgrade,pre-rollback" }}
{{- if or $definitions $removedBrokers }}
{{- $_ := set $hooks "apply" "post-install,post-upgrade" }}
{{- end }}
{{- range $hook, $events := $hooks }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $hook }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
stringData:
  {{ $hook }}.sh: |
    {{- $.Files.Get (printf "scripts/%s.sh" $hook) | trim | nindent 4 }}
  {{- with $definitions }}
  definitions: {{ kindIs "string" . | ternary . (toJson .) | quote }}
  {{- end }}
  {{- if eq $hook "check" }}
  {{- include "mqcontainer.configFiles" $ | trim | nindent 2 }}
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $hook }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Helm leaves a Job behind that has failed or outlasted its --timeout.
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- $labels := include "mqcontainer.jobSelectorLabels" $ | fromYaml }}
        {{- merge dict (dig "hooks" "podLabels" dict $values) $labels (dig "commonLabels" dict $values) | toYaml | nindent 8 }}
      annotations:
        {{- dig "hooks" "podAnnotations" dict $values | toYaml | nindent 8 }}
    spec:
      {{- include "mqcontainer.podSettings" $ | nindent 6 }}
      {{- with dig "affinity" "nodeAffinity" dict $values }}
      affinity:
        nodeAffinity:
          {{- toYaml . | nindent 10 }}
      {{- end }}
      restartPolicy: Never
      # The shell ignores SIGTERM as process 1, and a replaced Job must not go on with outdated values.
      terminationGracePeriodSeconds: 1
      containers:
        - name: {{ $hook }}
          {{- include "mqcontainer.containerSettings" $ | nindent 10 }}
          command: [sh, {{ $hook }}.sh]
          workingDir: /etc/mqcontainer/config
          env:
            {{- include "mqcontainer.env" $ | nindent 12 }}
            - {name: REMOVED_BROKERS, value: {{ join " " $removedBrokers | quote }}}
            {{- if eq $hook "check" }}
            - {name: HAS_BUCKET, value: {{ dig "config" "archive" "url" "" $values | empty | ternary "" "true" | quote }}}
            - {name: DRAIN_IGNORE, value: {{ dig "brokerRemoval" "ignore" list $values | join "," | quote }}}
            - {name: DRAIN_TIMEOUT, value: {{ dig "brokerRemoval" "timeout" "2m" $values | quote }}}
            {{- else }}
            - {name: CONTROLLER, value: "{{ $name }}-0.{{ include "mqcontainer.podDomain" $ }}:9878"}
            - {name: REPLICA_COUNT, value: {{ include "mqcontainer.replicaCount" $ | quote }}}
            - {name: ALLOW_RISKY, value: {{ dig "definitions" "allowRisky" false $values | ternary "true" "" | quote }}}
            {{- end }}
          resources:
            {{- with dig "hooks" "resources" dict $values }}
            {{- toYaml . | nindent 12 }}
            {{- else }}
            requests: {cpu: 100m, memory: 128Mi}
            {{- with dig "resources" "limits" dict $values }}
            # Some defaults of the configuration follow the limits.
            limits: {{ toJson . }}
            {{- end }}
            {{- end }}
          volumeMounts:
            - {name: files, mountPath: /etc/mqcontainer/config, readOnly: true}
            - {name: installed, mountPath: /etc/mqcontainer/installed, readOnly: true}
            {{- include "mqcontainer.sharedMounts" $ | trim | nindent 12 }}
      volumes:
        - name: files
          secret:
            secretName: {{ $name }}-{{ $hook }}
        - name: installed
          configMap:
            name: {{ $name }}-{{ $.Values.topology }}
            optional: true
        {{- include "mqcontainer.sharedVolumes" $ | trim | nindent 8 }}
{{- end }}
