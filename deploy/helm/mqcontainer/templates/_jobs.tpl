{{/* The parts that the two Jobs share. */}}

{{/* The definitions as text, or nothing. */}}
{{- define "mqcontainer.definitions" -}}
{{- with dig "definitions" "document" "" .Values.AsMap }}{{ kindIs "string" . | ternary . (toJson .) }}{{ end -}}
{{- end }}

{{/* "true" if the release has definitions to apply or brokers to forget, and otherwise empty. */}}
{{- define "mqcontainer.hasApplyJob" -}}
{{- $hasWork := or (include "mqcontainer.definitions" .) (dig "brokerRemoval" "names" list .Values.AsMap) }}
{{- if and $hasWork (not .Values.recovery) }}true{{ end -}}
{{- end }}

{{/* Matches the field password_secret = "SECRET/KEY" of a user, in TOML and in JSON. */}}
{{- define "mqcontainer.passwordPattern" -}}
("?)\bpassword_secret("?\s*[=:]\s*)["']([-.a-z0-9]+/[-._a-zA-Z0-9]+)["']
{{- end }}

{{/* SECRET/KEY of each password that the definitions take from a Secret, as a YAML list. */}}
{{- define "mqcontainer.passwords" -}}
{{- $pattern := include "mqcontainer.passwordPattern" . }}
{{- $withoutComments := regexReplaceAll `(?m)^\s*#.*` (include "mqcontainer.definitions" .) "" }}
{{- $passwords := list }}
{{- range regexFindAll $pattern $withoutComments -1 }}
{{- $passwords = append $passwords (regexReplaceAll $pattern . "${3}") }}
{{- end }}
{{- uniq $passwords | toYaml }}
{{- end }}

{{/* The scripts with the names .names, as a YAML map from file name to content. */}}
{{- define "mqcontainer.scripts" -}}
{{- range .names }}
{{ . }}: |
  {{- $.root.Files.Get (printf "scripts/%s" .) | trim | nindent 2 }}
{{- end }}
{{- end }}

{{/* The files of the Job .component, as a YAML map. They go into a Secret, because definitions can hold passwords. */}}
{{- define "mqcontainer.jobFiles" -}}
{{- $pattern := include "mqcontainer.passwordPattern" .root }}
{{- /* The key is present even if it is empty, because `kubectl apply` does not remove a key of stringData. */ -}}
definitions: {{ regexReplaceAll $pattern (include "mqcontainer.definitions" .root) `${1}password${2}"@${3}@"` | quote }}
{{- include "mqcontainer.scripts" (dict "root" .root "names" (list "common.sh" (printf "%s.sh" .component))) }}
{{- end }}

{{/*
The name of the Job .component. A Job cannot be changed or run again, so the name has a hash of its .content, which
includes the revision of the release. Kubernetes allows it 63 characters.
*/}}
{{- define "mqcontainer.jobName" -}}
{{ include "mqcontainer.name" .root | trunc 48 | trimSuffix "-" }}-{{ .component }}-{{ sha256sum .content | trunc 8 }}
{{- end }}

{{/* The pod template of the Job .component. It runs the script of that name in .secret, with the further variables .env. */}}
{{- define "mqcontainer.jobPod" -}}
{{- $root := .root }}
{{- $name := include "mqcontainer.name" $root }}
{{- $values := $root.Values.AsMap }}
{{- $passwords := include "mqcontainer.passwords" $root | fromYamlArray }}
{{- $labels := include "mqcontainer.jobSelectorLabels" $root | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/component" .component -}}
metadata:
  labels:
    {{- merge dict (dig "hooks" "podLabels" dict $values) $labels (dig "commonLabels" dict $values) | toYaml | nindent 4 }}
  annotations:
    {{- dig "hooks" "podAnnotations" dict $values | toYaml | nindent 4 }}
spec:
  {{- include "mqcontainer.podSettings" $root | nindent 2 }}
  {{- with dig "affinity" "nodeAffinity" dict $values }}
  affinity:
    nodeAffinity:
      {{- toYaml . | nindent 6 }}
  {{- end }}
  restartPolicy: Never
  # The shell ignores SIGTERM as process 1, and a replaced Job must not go on with outdated values.
  terminationGracePeriodSeconds: 1
  containers:
    - name: {{ .component }}
      {{- include "mqcontainer.containerSettings" $root | nindent 6 }}
      command: [bash, {{ .component }}.sh]
      workingDir: /etc/mqcontainer/config
      env:
        {{- include "mqcontainer.env" $root | nindent 8 }}
        - {name: REVISION, value: {{ $root.Release.Revision | quote }}}
        - {name: PASSWORDS, value: {{ join " " $passwords | quote }}}
        - {name: ALLOW_RISKY, value: {{ dig "definitions" "allowRisky" false $values | ternary "true" "" | quote }}}
        - {name: REMOVED_BROKERS, value: {{ dig "brokerRemoval" "names" list $values | join " " | quote }}}
        {{- range $variable, $value := .env }}
        - {name: {{ $variable }}, value: {{ toString $value | quote }}}
        {{- end }}
      resources:
        {{- with dig "hooks" "resources" dict $values }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        requests: {{ dig "resources" "limits" dict $values | default dict | include "mqcontainer.hookRequests" }}
        {{- with dig "resources" "limits" dict $values }}
        # Some defaults of the configuration follow the limits.
        limits: {{ toJson . }}
        {{- end }}
        {{- end }}
      volumeMounts:
        - {name: files, mountPath: /etc/mqcontainer/config, readOnly: true}
        - {name: installed, mountPath: /etc/mqcontainer/installed, readOnly: true}
        - {name: last-upgrade, mountPath: /etc/mqcontainer/last-upgrade, readOnly: true}
        - {name: installed-name, mountPath: /etc/mqcontainer/installed-name, readOnly: true}
        {{- if $passwords }}
        - {name: passwords, mountPath: /etc/mqcontainer/passwords, readOnly: true}
        {{- end }}
        {{- include "mqcontainer.sharedMounts" $root | trim | nindent 8 }}
  volumes:
    - name: files
      secret:
        secretName: {{ .secret }}
    - name: installed
      configMap:
        name: {{ $name }}-{{ $values.topology }}
        optional: true
    - name: last-upgrade
      configMap:
        name: {{ $name }}-last-upgrade
        optional: true
    - name: installed-name
      configMap:
        name: {{ include "mqcontainer.defaultName" $root }}-name
        optional: true
    {{- with $passwords }}
    - name: passwords
      projected:
        defaultMode: 288  # 0440
        # These are optional, because a rollback must work after an old revision's Secret has been deleted.
        sources:
          {{- range . }}
          - secret:
              name: {{ dir . | quote }}
              optional: true
              items:
                - {key: {{ base . | quote }}, path: {{ quote . }}}
          {{- end }}
    {{- end }}
    {{- include "mqcontainer.sharedVolumes" $root | trim | nindent 4 }}
{{- end }}

{{/* The default requests of a Job, lowered to the given limits, because Kubernetes rejects a request above its limit. */}}
{{- define "mqcontainer.hookRequests" -}}
{{- $requests := dict "cpu" "100m" "memory" "128Mi" -}}
{{- with .cpu -}}
  {{- $millis := toString . | trimSuffix "m" | mulf (toString . | hasSuffix "m" | ternary 1 1000) -}}
  {{- if lt $millis 100.0 }}{{ $_ := set $requests "cpu" . }}{{ end -}}
{{- end -}}
{{- with .memory -}}
  {{- $bytes := toJson . | trimAll `"` | include "mqcontainer.bytes" | int64 -}}
  {{- if lt $bytes (mul 128 1024 1024) }}{{ $_ := set $requests "memory" . }}{{ end -}}
{{- end -}}
{{- toJson $requests -}}
{{- end }}
