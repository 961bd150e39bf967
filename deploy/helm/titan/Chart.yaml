apiVersion: v2
name: titan
description: A highly available workflow orchestrator
type: application
version: 0.8.0
appVersion: "0.8.0"
kubeVersion: ">=1.27.0-0"
