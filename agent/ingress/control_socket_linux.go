package ingress

import (
	"fmt"
	"os"
)

// shortSocketPath returns a path to the control socket in dir that fits into a Unix socket address.
// The path is valid until done is called.
func shortSocketPath(dir string) (path string, done func(), err error) {
	if len(socketPath(dir)) < maxSocketPath {
		return socketPath(dir), func() {}, nil
	}
	dirFile, err := os.Open(dir)
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", dirFile.Fd(), socketName), func() { dirFile.Close() }, nil
}
