package ingress

import (
	"fmt"
	"os"
)

// shortSocketPath is a path to the socket in the folder that fits into a socket's address, good until done is called.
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
