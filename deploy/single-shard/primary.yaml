# One address for clients without Sentinel support. Any pod will do, because its plain port leads to the primary.
apiVersion: v1
kind: Service
metadata:
  name: shoal-primary
spec:
  selector: {app.kubernetes.io/name: shoal}
  ports:
    - {name: redis, port: 6379, targetPort: plain}
