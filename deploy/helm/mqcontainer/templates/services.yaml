{{- $name := include "mqcontainer.name" . }}
# Gives each pod its stable host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
    app.kubernetes.io/component: pods
spec:
  clusterIP: None
  # The pods must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "mqcontainer.selectorLabels" . | nindent 4 }}
  ports:
    - {name: http, port: 5557, targetPort: http}
---
# The NameServers, for remoting clients inside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-namesrv
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
    app.kubernetes.io/component: namesrv
spec:
  selector:
    {{- include "mqcontainer.selectorLabels" . | nindent 4 }}
  ports:
    - {name: namesrv, port: 9876, targetPort: namesrv}
---
# The Proxies, for gRPC clients and for remoting clients that cannot reach the pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-proxy
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" . | nindent 4 }}
    app.kubernetes.io/component: proxy
  {{- with .Values.proxyService.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.proxyService.type }}
  selector:
    {{- include "mqcontainer.selectorLabels" . | nindent 4 }}
  ports:
    - {name: grpc, port: 8081, targetPort: grpc}
    - {name: remoting, port: 8080, targetPort: remoting}
{{- range $ordinal := until (eq .Values.topology "colocated" | ternary (include "mqcontainer.podCount" . | int) 0) }}
---
# Accepts connections while one pod is ready, which is how the chart's scripts see its readiness. The Proxy's port is
# among the first that a stopping server closes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ready-{{ $ordinal }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "mqcontainer.labels" $ | nindent 4 }}
    app.kubernetes.io/component: readiness
spec:
  selector:
    {{- include "mqcontainer.selectorLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $ordinal }}
  ports:
    - {name: tcp, port: 8081, targetPort: grpc}
{{- end }}
