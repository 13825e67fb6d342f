# Runs `argosy node recover` on the volume of a stopped node. Set the image and the claim. See "Kubernetes" in the manual.
apiVersion: v1
kind: Pod
metadata:
  name: argosy-recover
spec:
  restartPolicy: Never
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 740
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: recover
      image: IMAGE
      args: [node, recover, --yes, --data, /var/lib/argosy/node]
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts: [{ name: data, mountPath: /var/lib/argosy }]
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: CLAIM }
