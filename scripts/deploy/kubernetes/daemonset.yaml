# A node on every machine, without disks of its own. docs/deploy/kubernetes.md says what to do before you apply this file.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: dayfly
  labels: {app: dayfly}
spec:
  # If a new node fails soon after its start, the upgrade stops.
  minReadySeconds: 10
  selector:
    matchLabels: {app: dayfly}
  template:
    metadata:
      labels: {app: dayfly}
    spec:
      automountServiceAccountToken: false
      # Otherwise Kubernetes sets variables such as DAYFLY_PORT, which look like settings of Dayfly.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: dayfly
          image: registry.example/dayfly:0.16.0
          env:
            - name: DAYFLY_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            # A new pod has an empty folder and another address. With this, it is still the same member.
            - name: DAYFLY_MEMBER_ID
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            # A pod with another TTL or key cannot copy the cluster's data. This halts the rollout at that pod.
            - {name: DAYFLY_WAIT_IF_REFUSED, value: "true"}
            - {name: DAYFLY_MULTICAST, value: "off"}
            - {name: DAYFLY_JOIN, value: "dayfly-peers:7946"}
            - {name: DAYFLY_KEY_FILE, value: /run/secrets/dayfly/cluster.key}
            # Clients need tokens. With "false", every pod can read and post.
            - {name: DAYFLY_PRIVATE, value: "true"}
            # With this limit, records and files usually fit into 2 GiB. For larger files, raise it and the disk.
            - {name: DAYFLY_FILES_MAX, value: 1GiB}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # The names that clients may use. For an Ingress, add its host name.
            - name: DAYFLY_HTTP_HOST
              value: >-
                dayfly, dayfly.$(NAMESPACE), dayfly.$(NAMESPACE).svc, dayfly.$(NAMESPACE).svc.cluster.local,
                dayfly-peers, dayfly-peers.$(NAMESPACE), dayfly-peers.$(NAMESPACE).svc,
                dayfly-peers.$(NAMESPACE).svc.cluster.local
          ports:
            - {name: http, containerPort: 8080}
            - {name: peer, containerPort: 7946}
          # A node answers after it has read its disk. A restart would only begin again, so this allows a day.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 43200
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          # Not /readyz, because a restart does not help a node that is still fetching records.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 10
            failureThreshold: 6
          lifecycle:
            # Before the node stops, Kubernetes has time to send its clients to other nodes.
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 5Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: key, mountPath: /run/secrets/dayfly, readOnly: true}
      volumes:
        - name: key
          secret: {secretName: dayfly, defaultMode: 0440}
        # This folder survives a restart of the node or of its machine. When the pod is replaced, the new node gets all
        # records from the others.
        - name: data
          emptyDir: {}
