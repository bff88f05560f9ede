{{- $name := include "mqcontainer.name" . }}
{{- $scheme := include "mqcontainer.requiresTls" . | empty | ternary "HTTP" "HTTPS" }}
{{- /*
The volume is named after the topology, and Kubernetes rejects a change of that name. Otherwise, going from one pod to
three could elect an empty replica as the master of broker-a.
*/}}
{{- $dataVolume := printf "data-%s" .Values.topology }}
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
  # No pod becomes ready until a majority of the Controllers runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "mqcontainer.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "mqcontainer.labels" . | fromYaml | merge dict (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum | quote }}
        kubectl.kubernetes.io/default-container: mqcontainer
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "mqcontainer.podSettings" . | nindent 6 }}
      # A graceful shutdown waits for the disks for up to 75 seconds.
      terminationGracePeriodSeconds: 90
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "mqcontainer.affinity" . | fromYaml }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      initContainers:
        - name: prepare
          {{- include "mqcontainer.containerSettings" . | nindent 10 }}
          command: [bash, /etc/mqcontainer/installed/prepare.sh]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ALLOW_TURNING_OFF, value: "{{ if .Values.security.allowTurningOff }}true{{ end }}"}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: {{ $dataVolume }}, mountPath: /home/rocketmq/store}
            - {name: config, mountPath: /etc/mqcontainer/installed, readOnly: true}
            - {name: config-copy, mountPath: /etc/mqcontainer/config}
        {{- $dnsCacheSeconds := dig "dnsCacheSeconds" 30 .Values.AsMap | int }}
        {{- if and (eq .Values.topology "colocated") $dnsCacheSeconds }}
        # A new pod has a new address, which the others cannot resolve until their DNS caches expire. If it joined
        # earlier, it could become a master that no slave reaches. Five more seconds let Kubernetes publish the address.
        - name: wait-for-dns
          {{- include "mqcontainer.containerSettings" . | nindent 10 }}
          command: [sleep, {{ add $dnsCacheSeconds 5 | quote }}]
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
        {{- end }}
      containers:
        - name: mqcontainer
          {{- include "mqcontainer.containerSettings" . | nindent 10 }}
          command: [mqcontainer, --config, /etc/mqcontainer/config/$(POD_NAME).toml]
          env:
            {{- include "mqcontainer.env" . | nindent 12 }}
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
          # Keeps serving until the Services have dropped the pod, so that its clients reconnect to another one.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
            {{- end }}
          # Only readiness depends on the brokers, because a restart does not help a replica that is catching up.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ div .Values.startupTimeoutSeconds 2 }}
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: {{ $dataVolume }}, mountPath: /home/rocketmq/store}
            - {name: config-copy, mountPath: /etc/mqcontainer/config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- include "mqcontainer.sharedMounts" . | trim | nindent 12 }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}-{{ .Values.topology }}
        - name: config-copy
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        {{- include "mqcontainer.sharedVolumes" . | trim | nindent 8 }}
  {{- if not .Values.persistence.enabled }}
        - name: {{ $dataVolume }}
          emptyDir: {}
  {{- else }}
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
