//go:build !linux

package ingress

// shortSocketPath returns the path of the control socket in dir.
func shortSocketPath(dir string) (path string, done func(), err error) {
	return socketPath(dir), func() {}, nil
}
