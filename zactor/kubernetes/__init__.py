"""Topologies on Kubernetes: their manifests, and the programs that run in their pods."""
