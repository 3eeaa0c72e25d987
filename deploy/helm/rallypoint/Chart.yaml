apiVersion: v2
name: rallypoint
description: A replicated key-value store with etcd's API, and a rendezvous service for torchrun
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"  # the first that can sleep before a stop without a shell
keywords: [etcd, key-value store, pytorch, torchrun]
