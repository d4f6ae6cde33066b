apiVersion: v2
name: quorate
description: A distributed SQL database that is compatible with PostgreSQL
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0"
