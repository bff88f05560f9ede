{{/*
The volume is named after the topology, and Kubernetes rejects a change of that name. Otherwise, going from one pod to
three could elect an empty replica as the master of broker-a.
*/}}
{{- define "mqcontainer.dataVolume" -}}
data-{{ .Values.topology }}
{{- end }}

{{/* The files that the servers' pods take from the ConfigMap, as a YAML map. */}}
{{- define "mqcontainer.serverFiles" -}}
{{- include "mqcontainer.configFiles" . | trim }}
{{- include "mqcontainer.scripts" (dict "root" . "names" (list "common.sh" "prepare.sh" "post-start.sh" "pre-stop.sh")) }}
{{- end }}

{{/* The value `affinity`, with the chart's own rule that separates the pods. */}}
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

{{/* The pod template of the StatefulSet. */}}
{{- define "mqcontainer.serverPod" -}}
{{- $name := include "mqcontainer.name" . }}
{{- $scheme := include "mqcontainer.requiresTls" . | empty | ternary "HTTP" "HTTPS" }}
{{- $dataVolume := include "mqcontainer.dataVolume" . }}
{{- $stopDelaySeconds := eq .Values.topology "colocated" | ternary 120 0 -}}
metadata:
  labels:
    {{- include "mqcontainer.labels" . | fromYaml | merge dict (.Values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    checksum/config: {{ include "mqcontainer.serverFiles" . | sha256sum | quote }}
    kubectl.kubernetes.io/default-container: mqcontainer
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- include "mqcontainer.podSettings" . | nindent 2 }}
  # After pre-stop.sh, a graceful shutdown waits for the disks for up to 75 seconds.
  terminationGracePeriodSeconds: {{ if .Values.recovery }}1{{ else }}{{ add $stopDelaySeconds 90 }}{{ end }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with include "mqcontainer.affinity" . | fromYaml }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  initContainers:
    - name: prepare
      {{- include "mqcontainer.containerSettings" . | nindent 6 }}
      command: [bash, /etc/mqcontainer/installed/prepare.sh]
      terminationMessagePolicy: FallbackToLogsOnError
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: ALLOW_TURNING_OFF, value: "{{ if .Values.security.allowTurningOff }}true{{ end }}"}
        - {name: RECOVERY, value: "{{ if .Values.recovery }}true{{ end }}"}
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: {{ $dataVolume }}, mountPath: /home/rocketmq/store}
        - {name: config, mountPath: /etc/mqcontainer/installed, readOnly: true}
        - {name: config-copy, mountPath: /etc/mqcontainer/config}
    {{- $dnsCacheSeconds := dig "dnsCacheSeconds" 30 .Values.AsMap | int }}
    {{- if and (eq .Values.topology "colocated") $dnsCacheSeconds (not .Values.recovery) }}
    # A new pod has a new address, which the others cannot resolve until their DNS caches expire. If it joined
    # earlier, it could become a master that no slave reaches. Five more seconds let Kubernetes publish the address.
    - name: wait-for-dns
      {{- include "mqcontainer.containerSettings" . | nindent 6 }}
      command: [sleep, {{ add $dnsCacheSeconds 5 | quote }}]
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
    {{- end }}
  containers:
    - name: mqcontainer
      {{- include "mqcontainer.containerSettings" . | nindent 6 }}
      {{- if .Values.recovery }}
      command: [sleep, infinity]
      {{- else }}
      command: [mqcontainer, --config, /etc/mqcontainer/config/$(POD_NAME).toml]
      {{- end }}
      env:
        {{- include "mqcontainer.env" . | nindent 8 }}
        {{- if eq .Values.topology "colocated" }}
        - {name: READY_ADDRESSES, value: {{ include "mqcontainer.readyAddresses" . | quote }}}
        - {name: ADMIN_PORT, value: {{ dig "container" "listenPort" 10811 .Values.config | quote }}}
        - {name: STOP_DELAY_SECONDS, value: {{ quote $stopDelaySeconds }}}
        {{- end }}
      ports:
        - {name: namesrv, containerPort: 9876}
        - {name: grpc, containerPort: 8081}
        - {name: remoting, containerPort: 8080}
        - {name: http, containerPort: 5557}
        {{- range include "mqcontainer.brokers" . | fromYamlArray }}
        - {name: {{ .name }}, containerPort: {{ .port }}}
        {{- end }}
        {{- if eq .Values.topology "colocated" }}
        - {name: controller, containerPort: 9878}
        {{- end }}
      # A pod in recovery never becomes ready, so it gets no clients, and a rollout stops at it.
      readinessProbe:
        httpGet: {path: "/servingz?replicas=ready", port: http, scheme: {{ $scheme }}}
        periodSeconds: 5
        timeoutSeconds: 5
        failureThreshold: 3
      {{- if not .Values.recovery }}
      # Only readiness depends on the brokers, because a restart does not help a replica that is catching up.
      startupProbe:
        httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: {{ div .Values.startupTimeoutSeconds 2 }}
      livenessProbe:
        httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      {{- if eq .Values.topology "colocated" }}
      lifecycle:
        {{- if and (gt (int .Values.pods) 3) (not (dig "container" "namesrvAddr" "" .Values.config)) }}
        postStart:
          exec:
            command: [bash, /etc/mqcontainer/config/post-start.sh]
        {{- end }}
        preStop:
          exec:
            command: [bash, /etc/mqcontainer/config/pre-stop.sh]
      {{- end }}
      {{- end }}
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: {{ $dataVolume }}, mountPath: /home/rocketmq/store}
        - {name: config-copy, mountPath: /etc/mqcontainer/config, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- include "mqcontainer.sharedMounts" . | trim | nindent 8 }}
  volumes:
    - name: config
      configMap:
        name: {{ $name }}-{{ .Values.topology }}
    - name: config-copy
      emptyDir: {}
    - name: tmp
      emptyDir: {}
    {{- include "mqcontainer.sharedVolumes" . | trim | nindent 4 }}
    {{- if not .Values.persistence.enabled }}
    - name: {{ $dataVolume }}
      emptyDir: {}
    {{- end }}
{{- end }}
