// Package fsgroup gives a group ownership of a volume's files, like fsGroup in Kubernetes.
//
// Tasks control the content of a volume, and can change it during the walk. So each file is opened
// relative to its directory, and is changed only through that descriptor.
package fsgroup
