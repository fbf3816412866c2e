"""The manifests on a real control plane: `python -m tests.processes.kubernetes`.

- trials.py: what an operator does, and what must hold. Start here.
- deployment.py: the operator's copy of the manifests, and a client that keeps writing.
- control_plane.py: etcd, the API server and the controllers.
- kubelet.py: the stand-in that runs the pods.
"""
