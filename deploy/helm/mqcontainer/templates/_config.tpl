{{/*
Prints the map .keys as TOML lines, with nested maps as dotted keys below .prefix. Helm's toToml is not used, because it
prints the integers of a values file as floats.
*/}}
{{- define "mqcontainer.tomlKeys" -}}
{{- range $key, $value := .keys -}}
{{- if kindIs "map" $value -}}
{{- include "mqcontainer.tomlKeys" (dict "keys" $value "prefix" (printf "%s%s." $.prefix $key)) -}}
{{- else }}
{{ $.prefix }}{{ $key }} = {{ toJson $value }}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The chart's own keys for the pod with the number .ordinal, as YAML with one map for each TOML table. */}}
{{- define "mqcontainer.tables" -}}
{{- $values := .root.Values -}}
{{- $hosts := include "mqcontainer.hosts" .root | splitList " " -}}
{{- $secrets := "/etc/mqcontainer/secrets" -}}
container:
  namesrvAddr: {{ include "mqcontainer.namesrvAddr" .root }}
  {{- if $values.ipv6 }}
  bindAddress: "::"
  {{- end }}
http:
  listen: "{{ if $values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}:5557"
namesrv:
  kvConfigPath: /home/rocketmq/store/namesrv/kvConfig.json
{{- if eq $values.topology "colocated" }}
controller:
  controllerDLegerPeers:
    {{- range $ordinal, $host := slice $hosts 0 3 }}
    - n{{ $ordinal }}-{{ $host }}:9878
    {{- end }}
  controllerDLegerSelfId: n{{ .ordinal }}
  controllerStorePath: /home/rocketmq/store/controller
  # Returns each master to the pod that its broker prefers.
  election:
    rebalance_delay: 10s
{{- end }}
proxy:
  grpcServerPort: 8081
  remotingListenPort: 8080
  # Routes name the Service, because a client would keep the address of a lost pod until it next fetches them.
  remotingAccessAddr: {{ include "mqcontainer.name" .root }}-proxy.{{ include "mqcontainer.serviceDomain" .root }}
  {{- if $values.security.secretName }}
  authenticationEnabled: true
  authorizationEnabled: true
  {{- end }}
defaults:
  brokerIP1: {{ index $hosts .ordinal }}
  {{- if eq $values.topology "colocated" }}
  enableControllerMode: true
  controllerAddr:
    {{- range slice $hosts 0 3 }}
    - {{ . }}:9878
    {{- end }}
  controllerHeartBeatTimeoutMills: 5000
  totalReplicas: 3
  {{- end }}
{{- if $values.security.secretName }}
  authenticationEnabled: true
  authorizationEnabled: true
  initAuthenticationUser: file:{{ $secrets }}/admin.json
security:
  access_key: container
  secret_key: file:{{ $secrets }}/container.secret
  {{- if $values.security.alternateSecretName }}
  alternate_access_key: {{ dig "security" "access_key" "container" $values.config | quote }}
  alternate_secret_key: env:ALTERNATE_SECRET_KEY
  {{- end }}
  require_credentials: true
  http:
    user: monitor
    password: file:{{ $secrets }}/monitor.password
{{- end }}
{{- with include "mqcontainer.archiveFiles" .root | fromYamlArray }}
archive:
  {{- range . }}
  {{ .configKey }}: /etc/mqcontainer/archive/{{ .file }}
  {{- end }}
{{- end }}
{{- if include "mqcontainer.requiresTls" .root }}
tls:
  enable: true
  server:
    mode: enforcing
    certPath: {{ $secrets }}/server.crt
    keyPath: {{ $secrets }}/server.key
  client:
    trustCertPath: {{ $secrets }}/ca.crt
  ha:
    enable: true
    mode: enforcing
  http:
    mode: enforcing
{{- end }}
{{- end }}

{{/*
What requires credentials, separated by spaces: brokers and proxy, broker_policies and proxy_policies if those also
authorize requests, and servers for the remaining ports.
*/}}
{{- define "mqcontainer.securedParts" -}}
{{- $tables := mergeOverwrite (include "mqcontainer.tables" (dict "root" . "ordinal" 0) | fromYaml) (deepCopy .Values.config) }}
{{- /* `directory` in [security] implies the switches, depending on its stage. */}}
{{- $stage := dig "security" "directory" "" $tables | empty | ternary "prepare" (dig "security" "stage" "complete" $tables) }}
{{- $parts := list }}
{{- range list
  (dict "table" "defaults" "part" "brokers" "policies" "broker_policies" "aclKey" "aclEnable" "implied" (eq $stage "complete"))
  (dict "table" "proxy" "part" "proxy" "policies" "proxy_policies" "aclKey" "enableACL" "implied" (ne $stage "prepare"))
}}
  {{- $hasAcl := dig .table .aclKey false $tables | toString | eq "true" }}
  {{- if or $hasAcl (dig .table "authenticationEnabled" .implied $tables | toString | eq "true") }}
    {{- $parts = append $parts .part }}
    {{- if or $hasAcl (dig .table "authorizationEnabled" .implied $tables | toString | eq "true") }}
      {{- $parts = append $parts .policies }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if dig "security" "require_credentials" (ne $stage "prepare") $tables | toString | eq "true" }}
  {{- $parts = append $parts "servers" }}
{{- end }}
{{- join " " $parts }}
{{- end }}

{{/* The container.toml of the pod with the number .ordinal. */}}
{{- define "mqcontainer.config" -}}
{{- $values := .root.Values -}}
{{- $tables := mergeOverwrite (include "mqcontainer.tables" . | fromYaml) (deepCopy $values.config) -}}
{{- /* The Controllers stay in the first three pods. */ -}}
{{- if ge .ordinal 3 }}{{ $_ := unset $tables "controller" }}{{ end -}}
{{- range $name, $keys := $tables }}
{{- if $keys -}}
[{{ $name }}]
{{- include "mqcontainer.tomlKeys" (dict "keys" $keys "prefix" "") }}

{{ end }}
{{- end }}
{{- range $broker := include "mqcontainer.brokers" .root | fromYamlArray }}
{{- range $priority, $pod := .pods }}
{{- if eq (int $pod) $.ordinal -}}
[[broker]]
brokerName = "{{ $broker.name }}"
listenPort = {{ $broker.port }}
storePathRootDir = "/home/rocketmq/store/{{ $broker.name }}"
{{- if eq $values.topology "colocated" }}
brokerElectionPriority = {{ $priority }}
{{- end }}

{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The configuration files of all pods and the files `secured` and `placement`, as a YAML map. */}}
{{- define "mqcontainer.configFiles" -}}
{{- range $ordinal := until (include "mqcontainer.podCount" . | int) }}
{{ include "mqcontainer.name" $ }}-{{ $ordinal }}.toml: |
  {{- include "mqcontainer.config" (dict "root" $ "ordinal" $ordinal) | trim | nindent 2 }}
{{- end }}
secured: {{ include "mqcontainer.securedParts" . | quote }}
placement: |
  {{- include "mqcontainer.placement" . | trim | nindent 2 }}
{{- end }}
