//go:build !linux

package ingress

// shortSocketPath is the path to the socket in the folder.
func shortSocketPath(dir string) (path string, done func(), err error) {
	return socketPath(dir), func() {}, nil
}
