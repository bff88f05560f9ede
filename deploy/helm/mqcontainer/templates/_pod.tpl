{{/* The parts that the servers' pods share with the pods of the Jobs. */}}

{{- define "mqcontainer.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- with get $.Values $key }}
{{- dict $key . | toYaml | nindent 0 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "mqcontainer.containerSettings" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{- define "mqcontainer.env" -}}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
# NAMESRV_ADDR and MQCONTAINER_* let shell commands connect without options.
- name: NAMESRV_ADDR
  value: {{ include "mqcontainer.namesrvAddr" . | quote }}
{{- with include "mqcontainer.clusterId" . }}
- name: MQCONTAINER_CLUSTER_ID
  value: {{ . | quote }}
{{- end }}
{{- with .Values.security.trustedNetworks }}
- name: MQCONTAINER_TRUSTED_NETWORKS
  value: {{ join "," . | quote }}
{{- end }}
{{- with .Values.security.secretName }}
- name: MQCONTAINER_ACCESS_KEY
  value: {{ dig "security" "access_key" "container" $.Values.config | quote }}
- name: MQCONTAINER_SECRET_KEY
  valueFrom:
    secretKeyRef:
      name: {{ . | quote }}
      key: container.secret
{{- end }}
{{- with .Values.security.alternateSecretName }}
- name: ALTERNATE_SECRET_KEY
  valueFrom:
    secretKeyRef:
      name: {{ . | quote }}
      key: container.secret
{{- end }}
{{- if include "mqcontainer.requiresTls" . }}
- name: MQCONTAINER_TLS_CA
  value: /etc/mqcontainer/secrets/ca.crt
{{- end }}
{{- with .Values.env }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}

{{/* The Secret with the servers' certificate and key. */}}
{{- define "mqcontainer.tlsSecretName" -}}
{{ .Values.security.tlsSecretName | default .Values.security.secretName }}
{{- end }}

{{/* The Secret with the issuer of the servers' certificate. */}}
{{- define "mqcontainer.caSecretName" -}}
{{ .Values.security.caSecretName | default (include "mqcontainer.tlsSecretName" .) }}
{{- end }}

{{- define "mqcontainer.secretsVolume" -}}
- name: secrets
  projected:
    defaultMode: 288  # 0440
    # Only these keys are mounted, even if a Secret also has the key of the certificate authority.
    sources:
      - secret:
          name: {{ .Values.security.secretName | quote }}
          items:
            - {key: container.secret, path: container.secret}
            - {key: admin.json, path: admin.json}
            - {key: monitor.password, path: monitor.password}
      {{- if include "mqcontainer.requiresTls" . }}
      {{- $stem := empty .Values.security.tlsSecretName | ternary "server" "tls" }}
      - secret:
          name: {{ include "mqcontainer.tlsSecretName" . | quote }}
          items:
            - {key: {{ $stem }}.crt, path: server.crt}
            - {key: {{ $stem }}.key, path: server.key}
      - secret:
          name: {{ include "mqcontainer.caSecretName" . | quote }}
          items:
            - {key: ca.crt, path: ca.crt}
      {{- end }}
{{- end }}

{{/* The files for the archive's bucket, as a YAML list. Each has a Secret, its name there and a key of [archive]. */}}
{{- define "mqcontainer.archiveFiles" -}}
{{- with dig "archive" "secretName" "" .Values.AsMap }}
- {secret: {{ . | quote }}, file: credentials, configKey: credentials_file}
{{- end }}
{{- with dig "archive" "caSecretName" "" .Values.AsMap }}
- {secret: {{ . | quote }}, file: ca.crt, configKey: ca_file}
{{- end }}
{{- end }}

{{/* The whole directory is mounted, because Kubernetes does not update a file that is mounted with subPath. */}}
{{- define "mqcontainer.archiveVolume" -}}
- name: archive
  projected:
    defaultMode: 288  # 0440
    sources:
      {{- range include "mqcontainer.archiveFiles" . | fromYamlArray }}
      - secret:
          name: {{ .secret | quote }}
          items:
            - {key: {{ .file }}, path: {{ .file }}}
      {{- end }}
{{- end }}

{{/* The volumes with the files that the configuration can name. */}}
{{- define "mqcontainer.sharedVolumes" -}}
{{- if .Values.security.secretName }}
{{ include "mqcontainer.secretsVolume" . }}
{{- end }}
{{- if include "mqcontainer.archiveFiles" . }}
{{ include "mqcontainer.archiveVolume" . }}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "mqcontainer.sharedMounts" -}}
{{- if .Values.security.secretName }}
- {name: secrets, mountPath: /etc/mqcontainer/secrets, readOnly: true}
{{- end }}
{{- if include "mqcontainer.archiveFiles" . }}
- {name: archive, mountPath: /etc/mqcontainer/archive, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}
