// Package manifests tests the deployment and release configuration.
package manifests
