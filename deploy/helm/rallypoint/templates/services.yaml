apiVersion: v1
kind: Service
metadata:
  name: {{ include "rallypoint.service" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rallypoint.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations: {{- include "rallypoint.texts" . | indent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "rallypoint.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: 2379, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rallypoint.peerService" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rallypoint.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # Members must find each other to become ready.
  selector: {{- include "rallypoint.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: 2379, protocol: TCP}
    - {name: peer, port: 2380, targetPort: 2380, protocol: TCP}
    - {name: metrics, port: 2381, targetPort: 2381, protocol: TCP}
