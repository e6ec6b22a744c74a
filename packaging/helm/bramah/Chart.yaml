apiVersion: v2
name: bramah
description: A coordination service with locks, elections and service discovery, which also speaks etcd's protocol
type: application
version: 0.1.3
appVersion: 0.1.3
keywords: [coordination, raft, locks, etcd]
annotations:
  licenses: Apache-2.0
